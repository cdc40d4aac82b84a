//! The checks that staged SSTables pass before their shard adopts them, as a write does before it is logged.

use crate::copies::logs_changes;
use kula_actor::{Lost, Reply};
use kula_disk::Disk;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_storage::{MoveRequest, StorageError, engine::Staged};
use kula_types::{ByToken, Seal, TokenSet, TokenSpan};

/// Asks a replica to make staged SSTables live. After an error none is, and the sender deletes them.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct Adopt {
    pub staged: Staged,
    pub terms: AdoptionTerms,
    pub reply: Reply<Result<(), AdoptionRefused>>,
}

/// The facts under which the data of staged SSTables was read.
#[derive(Clone, Debug)]
pub struct AdoptionTerms {
    pub tokens: TokenSet,
    /// A ring under which this node wants the data.
    pub ring_version: u64,
    /// The table's seals before the data was read.
    pub seals: ByToken<Seal>,
    /// Whether the change logs have what they need of the data: a transfer's previous replica has logged it, and a healing
    /// has written its unsealed part as rows.
    pub is_logged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptionRefused {
    /// A round may have purged the tombstones of values in the SSTables.
    #[error("the tokens have other owners or a later seal now")]
    Outdated,
    #[error("the table is dropped")]
    Dropped,
    /// Only the commit log feeds the change log, so the data must be written as rows.
    #[error("the table has a change log")]
    Logged,
    #[error("the node is stopping")]
    Stopping,
}

/// Has each shard adopt its SSTables, and deletes those that are refused. Returns a refusal, if there was one.
/// After a lost answer the node is stopping, and its next start finds out whether the SSTables are live.
pub async fn adopt_all(
    staged: &[Staged],
    terms: &AdoptionTerms,
    disk: &dyn Disk,
    send: impl Fn(Adopt),
) -> Result<Option<AdoptionRefused>, Lost> {
    let answers = Vec::from_iter(staged.iter().map(|staged| {
        let (reply, answer) = Reply::pair();
        send(Adopt { staged: staged.clone(), terms: terms.clone(), reply });
        answer
    }));
    let mut refusal = None;
    for (staged, answer) in staged.iter().zip(answers) {
        if let Err(refused) = answer.await? {
            staged.discard(disk);
            refusal = Some(refused);
        }
    }
    Ok(refusal)
}

impl Adopt {
    /// The request for the shard; None if the adoption was refused, and its answer sent.
    pub fn checked(self, ring: &Ring, schema: &Schema) -> Option<MoveRequest> {
        let Adopt { staged, terms, reply } = self;
        if let Err(refusal) = terms.check(&staged, ring, schema) {
            reply.send(Err(refusal));
            return None;
        }
        // A lost answer is passed on as such, because the SSTables may be live.
        let reply = Reply::new(move |answer: Result<Result<(), StorageError>, _>| {
            if let Ok(answer) = answer {
                reply.send(answer.map_err(|_| AdoptionRefused::Stopping));
            }
        });
        Some(MoveRequest::Adopt { staged, reply })
    }
}

impl AdoptionTerms {
    fn check(&self, staged: &Staged, ring: &Ring, schema: &Schema) -> Result<(), AdoptionRefused> {
        let has_moved = |span: &TokenSpan| ring.all_owned_since(span.first, span.last) > self.ring_version;
        if self.tokens.spans().iter().any(has_moved) {
            return Err(AdoptionRefused::Outdated);
        }
        let table = schema.table(staged.table).ok_or(AdoptionRefused::Dropped)?;
        let mut seals = self.tokens.spans().iter().flat_map(|span| self.seals.over(*span));
        if seals.any(|(span, known)| table.seals_over(span).any(|(_, now)| now.version() > known.version())) {
            return Err(AdoptionRefused::Outdated);
        }
        if !self.is_logged && logs_changes(schema, table.id) { Err(AdoptionRefused::Logged) } else { Ok(()) }
    }
}

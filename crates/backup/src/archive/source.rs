//! A node's side of the archive: the setting, the stream of frames that a follower reads, and the metrics.

use super::{
    ArchivePart,
    chunk::{Catalog, put_field},
    late_records::LateRecords,
};
use crate::{BackupError, Backups, Node, format::Base64, limits, table::change_schema};
use bytes::Bytes;
use kula_actor::Gauge;
use kula_clock::Clock;
use kula_feed::{ArchiveBatch, ArchiveFeed, FeedError, Feeds, Shortfall};
use kula_placement::Ring;
use kula_schema::{ArchiveScope, Schema};
use kula_types::{ClusterId, Name, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    io::{self, Read},
    sync::Arc,
};

/// One part of the stream.
pub enum Frame {
    Batch(Box<Batch>),
    /// The problem that ends the stream, as a response would have it.
    Problem(Value),
}

pub struct Batch {
    pub(crate) head: BatchHead,
    /// Encoded mutations, each after its length.
    pub(crate) writes: Vec<u8>,
}

/// The mark after a batch.
#[derive(Serialize, Deserialize)]
pub(crate) struct BatchHead {
    pub cluster: ClusterId,
    pub cursor: String,
    pub complete_until: Option<Timestamp>,
    pub nothing_after: Timestamp,
    /// An earlier second time that holds for the batch's writes, but not for its catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged_until: Option<Timestamp>,
    /// The mark's catalog, unless it is that of the stream's last batch.
    pub catalog: Option<Catalog>,
    pub trouble: Option<String>,
}

/// The frames for one follower.
pub struct ArchiveSource {
    backups: Backups,
    feed: ArchiveFeed,
    /// The ring's version, the schema and the roles of the last catalog.
    sent: Option<(u64, Arc<Schema>, Bytes)>,
    short: BTreeMap<Name, Shortfall>,
    lost_tables: BTreeMap<String, Timestamp>,
    /// The last batch, which waits for the records that the next one has of its logged batches.
    held: Option<(BatchHead, Vec<Bytes>)>,
}

#[derive(Clone)]
pub(crate) struct Gauges {
    is_on: Gauge,
    restorable: Gauge,
    all_restorable: Gauge,
}

impl Gauges {
    pub fn new(node: &Node) -> Gauges {
        let gauge = |name, help| node.registry.gauge(name, help, &[]);
        Gauges {
            is_on: gauge("kula_backup_archive_on", "1 if the nodes log writes for the archive of kula backup follow."),
            restorable: gauge(
                "kula_backup_restorable_timestamp_seconds",
                "Newest restorable time that a follower has told this node, in seconds since 1970; 0 if none has.",
            ),
            all_restorable: gauge(
                "kula_backup_all_restorable_timestamp_seconds",
                "Newest time that a follower has told this node to be restorable for all keyspaces in use; 0 if none has.",
            ),
        }
    }

    pub fn follow(&self, schema: &Schema) {
        self.is_on.set(schema.archive_since().is_some().into());
    }
}

impl Backups {
    pub fn archive_scope(&self) -> ArchiveScope {
        self.node.schema.load().archive_scope().clone()
    }

    /// Sets the keyspaces that are archived. Returns whether that was a change, which ends the archive's chain.
    pub async fn set_archive_scope(&self, scope: ArchiveScope) -> Result<bool, BackupError> {
        let schema = self.node.schema.load();
        if *schema.archive_scope() == scope {
            return Ok(false);
        }
        if let ArchiveScope::Keyspaces(names) = &scope {
            let is_known =
                |name: &str| schema.keyspace(name).is_some() && !kula_operator::SYSTEM_KEYSPACES.contains(&name);
            if names.is_empty() {
                return Err(BackupError::refused("the list of keyspaces is empty"));
            }
            if let Some(name) = names.iter().find(|name| !is_known(name.as_str())) {
                return Err(BackupError::NoKeyspace { keyspace: name.to_string() });
            }
        }
        change_schema(&self.node, kula_catalog::Command::SetArchive { scope, at: self.node.clock.wall() })
            .await
            .map(|()| true)
    }

    /// Sets the metrics to the newest restorable time that a follower reports. `is_partial` means that some keyspace lacks it.
    pub fn note_restorable(&self, time: Timestamp, is_partial: bool) {
        if !is_partial {
            self.gauges.all_restorable.set(time.micros() / 1_000_000);
        }
        self.gauges.restorable.set(time.micros() / 1_000_000);
    }

    /// Opens the stream after a cursor, or at the present.
    pub async fn archive_source(
        &self,
        feeds: Feeds,
        cursor: Option<&str>,
        part: ArchivePart,
    ) -> Result<ArchiveSource, FeedError> {
        let feed = ArchiveFeed::open(feeds, cursor, part.tokens()).await?;
        Ok(ArchiveSource {
            backups: self.clone(),
            feed,
            sent: None,
            short: BTreeMap::new(),
            lost_tables: BTreeMap::new(),
            held: None,
        })
    }
}

impl ArchiveSource {
    /// The bytes of the next frame.
    pub async fn next(&mut self) -> Result<Bytes, FeedError> {
        loop {
            let (head, mut writes) = self.next_batch().await?;
            let kula_operator::Catalog { ring, schema } = self.backups.node.catalog();
            let log = schema.batch_log().filter(|_| ring.archives_batches());
            let Some((earlier_head, mut earlier)) = self.held.take() else {
                if log.is_none() {
                    return Ok(frame(&Ok(head), &writes));
                }
                self.held = Some((head, writes));
                continue;
            };
            let mut records = log.map(|log| LateRecords::among(&writes, &log, &ring)).unwrap_or_default();
            earlier.iter().for_each(|write| records.note(write));
            let mut bytes: usize = earlier.iter().map(|write| size_of::<u32>() + write.len()).sum();
            for at in records.begun.into_iter().rev() {
                bytes += size_of::<u32>() + writes[at].len();
                if bytes <= limits::CHUNK_BYTES_MAX - limits::CHUNK_BYTES {
                    earlier.push(writes.swap_remove(at));
                }
            }
            self.held = Some((head, writes));
            return Ok(frame(&Ok(earlier_head), &earlier));
        }
    }

    async fn next_batch(&mut self) -> Result<(BatchHead, Vec<Bytes>), FeedError> {
        let ArchiveBatch { writes, cursor, complete_until, logged_until, ring, schema, short, lost_tables, trouble } =
            self.feed.next().await?;
        let unavailable = |why: &dyn ToString| FeedError::Unavailable { why: why.to_string() };
        let roles = self.backups.roles.encoded().await.map_err(|error| unavailable(&error))?;
        // Nothing in the batch or its catalog began after this.
        let nothing_after = self.backups.node.clock.wall();
        let is_sent = |(version, known, of_roles): &(_, _, _)| {
            *version == ring.version && Arc::ptr_eq(known, &schema) && *of_roles == roles
        };
        let mut catalog = None;
        if !self.sent.as_ref().is_some_and(is_sent) || self.short != short || self.lost_tables != lost_tables {
            let encoded = kula_schema::form::encode(&schema).map_err(|error| unavailable(&error))?;
            // A restore needs none of the ring's history.
            let bare = Ring::new(ring.facts().clone());
            let form = bare.as_ref().unwrap_or(&ring).into();
            self.short.clone_from(&short);
            self.lost_tables.clone_from(&lost_tables);
            catalog = Some(Catalog {
                ring: form,
                schema: Base64(encoded),
                roles: Base64(roles.to_vec()),
                short,
                lost_tables,
            });
            self.sent = Some((ring.version, schema, roles));
        }
        let head =
            BatchHead { cluster: ring.cluster, cursor, complete_until, nothing_after, logged_until, catalog, trouble };
        Ok((head, writes))
    }
}

/// A frame has two fields: the head or the problem as JSON, and the writes.
fn frame(head: &Result<BatchHead, &Value>, writes: &[Bytes]) -> Bytes {
    let length: usize = writes.iter().map(|write| size_of::<u32>() + write.len()).sum();
    let mut frame = Vec::with_capacity(length + 1_024);
    // Texts, numbers and maps with text keys always have a JSON form.
    put_field(&serde_json::to_vec(head).unwrap_or_default(), &mut frame);
    frame.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
    writes.iter().for_each(|write| put_field(write, &mut frame));
    frame.into()
}

impl Frame {
    pub fn of_problem(problem: &Value) -> Bytes {
        frame(&Err(problem), &[])
    }

    /// Reads the next frame of a stream.
    pub fn read(stream: &mut impl Read) -> io::Result<Frame> {
        let mut field = |bytes_max: usize| {
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let length = usize::try_from(u32::from_le_bytes(length)).ok().filter(|length| *length <= bytes_max);
            let mut bytes = vec![0; length.ok_or_else(|| io::Error::other("a frame is too long"))?];
            stream.read_exact(&mut bytes).map(|()| bytes)
        };
        let (head, writes) =
            (field(limits::BATCH_HEAD_BYTES_MAX)?, field(limits::CHUNK_BYTES_MAX - limits::CHUNK_BYTES)?);
        Ok(match serde_json::from_slice(&head)? {
            Ok(head) => Frame::Batch(Box::new(Batch { head, writes })),
            Err(problem) => Frame::Problem(problem),
        })
    }
}

impl Batch {
    /// The keyspaces in use for which the mark does not hold; None if they are those of the last batch.
    pub fn shortfalls(&self) -> Option<BTreeMap<Name, Shortfall>> {
        Some(self.head.catalog.as_ref()?.short_in_use().map(|(name, short)| (name.clone(), *short)).collect())
    }

    /// The tables that lack restored rows up to a time; None if they are those of the last batch.
    pub fn lost_tables(&self) -> Option<BTreeMap<String, Timestamp>> {
        Some(self.head.catalog.as_ref()?.lost_tables.clone())
    }

    /// The faults that the serving node sees, if they have held the mark's first time back.
    pub fn stall(&self) -> Option<&str> {
        let BatchHead { complete_until, nothing_after, logged_until, trouble, .. } = &self.head;
        trouble.as_deref().filter(|_| {
            complete_until
                .is_none_or(|until| until.saturating_add(limits::STALL_MIN) < logged_until.unwrap_or(*nothing_after))
        })
    }
}

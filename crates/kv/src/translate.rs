//! Translates requests for keys into requests for partitions, and the answers back. Pure.

use crate::{
    AskHistory, Change, Found, HistoryAnswer, KvError, Read, ReadAnswer, Scan, ScanAnswer, ScanEntry, Target, Write,
    WriteAnswer, context, envelope,
    history::{Coordinators, history},
    present::present_key,
    row,
    version::ValueVersion,
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_coordinator::{
    self as coordinator, CellChange, ClientDate, CoordinatorError, KeyRead, KeyWrite, KeysScan, ReadForm, RowAction,
    RowChange,
};
use kula_lattice::{CellId, Context, ContextKey, OpId};
use kula_placement::Ring;
use kula_schema::{Schema, Table, TableKind};
use kula_types::{
    ClusteringKey, PartitionKey, Timestamp,
    limits::{CONTENT_TYPE_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, VALUE_BYTES_MAX},
};
use std::{sync::Arc, time::Duration};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// Translates one request with the current ring, schema and time.
pub struct Translator<'a> {
    pub ring: &'a Ring,
    pub schema: &'a Schema,
    /// The cluster's time.
    pub now: Timestamp,
}

impl Translator<'_> {
    /// Translates a write for the coordinator. None if the request was refused; its reply then has the refusal.
    pub fn write(&self, write: Write) -> Option<KeyWrite> {
        let Write { target, change, context, timestamp, ttl, idempotency_key, consistency, deadline, reply } = write;
        let checked = check(&change, idempotency_key.as_ref()).and_then(|()| {
            let table = self.simple(&target, "has columns, which only CQL writes")?;
            let context = self.open(context.as_deref(), &table, &target.key)?;
            Ok((table, context))
        });
        let (table, context) = match checked {
            Ok(checked) => checked,
            Err(error) => return refuse(reply, error),
        };
        let contexts = Contexts::new(self.ring, &table);
        let key = target.key.clone();
        let reply = answered(reply, move |answer| match answer {
            Ok(answer) => {
                let coordinator::WriteAnswer { acked, rf, hinted, guests, context, replicas, timing, .. } = answer;
                let context = context.and_then(|context| contexts.seal(&context, &key));
                Ok(WriteAnswer { acked, rf, hinted, guests, context, replicas, timing })
            }
            Err(error) => {
                let context = match &error {
                    CoordinatorError::SiblingCap { context: Some(context), .. } => contexts.seal(context, &key),
                    _ => None,
                };
                Err(KvError::Coordinator { error, context })
            }
        });
        let op_id = idempotency_key.map(|given| op_id(&given, &table, &change, context.as_ref(), ttl));
        let change = change_of(&table, change);
        let mut write = KeyWrite::new(table, target.key, change, consistency, deadline, reply);
        (write.context, write.timestamp) = (context, timestamp.map(ClientDate::Fixed));
        (write.ttl, write.op_id) = (ttl, op_id);
        Some(write)
    }

    /// As `write`.
    pub fn read(&self, read: Read) -> Option<KeyRead> {
        let Read { target, context, resolve_lww, consistency, deadline, reply } = read;
        let checked = self.resolve(&target.keyspace, &target.table).and_then(|table| {
            let key = row::stored_key(&table, target.key)?;
            Ok((self.open(context.as_deref(), &table, &key)?, table, key))
        });
        let (context, table, stored_key) = match checked {
            Ok(checked) => checked,
            Err(error) => return refuse(reply, error),
        };
        let (contexts, of, key) = (Contexts::new(self.ring, &table), Arc::clone(&table), stored_key.clone());
        let reply = answered(reply, move |answer| read_answer(answer?, &of, &key, &contexts, resolve_lww));
        let mut read = KeyRead::new(table, stored_key, ReadForm::Whole(reply), consistency, deadline);
        (read.context, read.resolve_lww) = (context, resolve_lww);
        Some(read)
    }

    /// As `write`.
    pub fn history(&self, ask: AskHistory) -> Option<KeyRead> {
        let AskHistory { target, consistency, deadline, reply } = ask;
        let table = match self.simple(&target, "has columns, each of which has a date of its own") {
            Ok(table) => table,
            Err(error) => return refuse(reply, error),
        };
        let (coordinators, of) = (Coordinators::of(self.ring), Arc::clone(&table));
        let reply = answered(reply, move |answer| {
            let coordinator::ReadAnswer { partition, visible_at, acked, guests, rf, replicas, timing } = answer?;
            let Ok(history) = history(&partition, &of, visible_at, &coordinators) else {
                return Err(CoordinatorError::Damaged { need: acked, acked, damaged: acked, replicas }.into());
            };
            Ok(HistoryAnswer { history, acked, guests, rf, replicas, timing })
        });
        Some(KeyRead::new(table, target.key, ReadForm::Whole(reply), consistency, deadline))
    }

    /// As `write`.
    pub fn scan(&self, scan: Scan) -> Option<KeysScan> {
        let Scan { keyspace, table, after, limit, resolve_lww, consistency, deadline, reply } = scan;
        let checked = self.resolve(&keyspace, &table).and_then(|table| {
            row::key_type(&table)?;
            Ok((after.map(|after| row::stored_key(&table, after)).transpose()?, table))
        });
        let (after, table) = match checked {
            Ok(checked) => checked,
            Err(error) => return refuse(reply, error),
        };
        let (contexts, of) = (Contexts::new(self.ring, &table), Arc::clone(&table));
        let reply = answered(reply, move |answer| page(answer?, &of, &contexts, resolve_lww));
        let mut scan = KeysScan::new(table, after, limit, consistency, deadline, reply);
        scan.resolve_lww = resolve_lww;
        Some(scan)
    }

    pub(crate) fn open(
        &self,
        context: Option<&str>,
        table: &Table,
        key: &PartitionKey,
    ) -> Result<Option<Context>, KvError> {
        let opened = context.map(|text| context::open(text, self.ring, self.now, table.identity(), key)).transpose();
        opened.map_err(KvError::BadContext)
    }

    /// The target's table, unless it has columns. `why` completes the refusal behind the table's name.
    pub(crate) fn simple(&self, target: &Target, why: &'static str) -> Result<Arc<Table>, KvError> {
        let table = self.resolve(&target.keyspace, &target.table)?;
        if table.is_simple() { Ok(table) } else { Err(KvError::needs_cql(&table, why)) }
    }

    pub(crate) fn resolve(&self, keyspace: &str, table: &str) -> Result<Arc<Table>, KvError> {
        let table = self.schema.resolve(keyspace, table).map_err(CoordinatorError::from)?;
        if table.kind.is_typed() {
            return Err(KvError::Typed {
                keyspace: table.keyspace.clone(),
                table: table.name.clone(),
                kind: table.kind,
            });
        }
        Ok(table)
    }
}

pub(crate) fn read_answer(
    answer: coordinator::ReadAnswer,
    table: &Table,
    key: &PartitionKey,
    contexts: &Contexts,
    resolve_lww: bool,
) -> Result<ReadAnswer, KvError> {
    let coordinator::ReadAnswer { partition, visible_at, acked, guests, rf, replicas, timing } = answer;
    let Ok(presented) = present_key(key, &partition, table, visible_at, resolve_lww) else {
        return Err(CoordinatorError::Damaged { need: acked, acked, damaged: acked, replicas }.into());
    };
    let etag = match &presented.found {
        _ if table.is_simple() => {
            ValueVersion::of(&partition, table, visible_at).map(|version| version.etag(resolve_lww))
        }
        // A row changes when a cell expires or a column is dropped.
        Found::One(row) => Some(format!("{:032x}-r", xxh3_128(&row.value))),
        Found::Nothing | Found::Siblings { .. } => None,
    };
    let context = contexts.seal(&presented.context, key);
    Ok(ReadAnswer { found: presented.found, context, etag, acked, guests, rf, replicas, timing })
}

/// Seals the contexts of one answer, with the key that was current when the request began.
pub(crate) struct Contexts {
    with: ContextKey,
    table: kula_types::TableId,
}

impl Contexts {
    pub(crate) fn new(ring: &Ring, table: &Table) -> Self {
        Contexts { with: context::key_in_force(ring), table: table.identity() }
    }

    fn seal(&self, context: &Context, key: &PartitionKey) -> Option<String> {
        context::seal(context, &self.with, self.table, key)
    }
}

pub(crate) fn refuse<T: Send + 'static, R>(reply: Reply<Result<T, KvError>>, error: KvError) -> Option<R> {
    reply.send(Err(error));
    None
}

/// A coordinator's reply that translates the answer for `reply`. If the answer is lost, `reply` is dropped too.
pub(crate) fn answered<T: Send + 'static, U: Send + 'static>(
    reply: Reply<Result<U, KvError>>,
    translate: impl FnOnce(Result<T, CoordinatorError>) -> Result<U, KvError> + Send + 'static,
) -> Reply<Result<T, CoordinatorError>> {
    Reply::new(move |answer: Result<Result<T, CoordinatorError>, Lost>| {
        if let Ok(answer) = answer {
            reply.send(translate(answer));
        }
    })
}

/// Checks sizes, which storage and frames rely on.
pub(crate) fn check(change: &Change, idempotency_key: Option<&Bytes>) -> Result<(), KvError> {
    if let Some(key) = idempotency_key
        && !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
    {
        return Err(KvError::IdempotencyKeyLength { bytes: key.len(), max: IDEMPOTENCY_KEY_BYTES_MAX });
    }
    let Change::Put { value, content_type } = change else { return Ok(()) };
    if value.len() > VALUE_BYTES_MAX {
        return Err(CoordinatorError::ValueTooLarge { bytes: value.len(), max: VALUE_BYTES_MAX }.into());
    }
    match content_type.as_ref().map_or(0, String::len) {
        bytes if bytes > CONTENT_TYPE_BYTES_MAX => {
            Err(KvError::ContentTypeTooLong { bytes, max: CONTENT_TYPE_BYTES_MAX })
        }
        _ => Ok(()),
    }
}

/// A bucket stores value and content type together in one sibling, an LWW table in two columns of one row.
pub(crate) fn change_of(table: &Table, change: Change) -> coordinator::Change {
    match (table.kind, change) {
        (TableKind::Causal, Change::Put { value, content_type }) => {
            let body = envelope::seal(content_type.as_deref().unwrap_or_default(), &value);
            coordinator::Change::PutSibling { body }
        }
        (TableKind::Causal, Change::Delete) => coordinator::Change::DeleteSiblings,
        (_, Change::Put { value, content_type }) => {
            let put = |column, value| CellChange::Put { id: CellId::simple(column), value };
            let mut cells = Vec::with_capacity(2);
            cells.push(put(table.value_column(), value));
            if let Some(column) = table.content_type_column() {
                cells.push(put(column, Bytes::from(content_type.unwrap_or_default())));
            }
            let insert = RowAction::Insert { clustering: ClusteringKey::default(), cells };
            coordinator::Change::Rows(vec![RowChange::new(insert)])
        }
        (_, Change::Delete) => coordinator::Change::Rows(vec![RowChange::new(RowAction::DeletePartition)]),
    }
}

/// The operation's id, equal on every node, so that a retry through another node is the same operation. A request that
/// differs in anything else than its key is another operation.
fn op_id(
    idempotency_key: &[u8],
    table: &Table,
    change: &Change,
    context: Option<&Context>,
    ttl: Option<Duration>,
) -> OpId {
    let mut hasher = Xxh3Default::new();
    let mut part = |bytes: &[u8]| {
        hasher.update(&(bytes.len() as u64).to_be_bytes());
        hasher.update(bytes);
    };
    part(idempotency_key);
    part(&table.identity().0);
    part(&ttl.map_or(0, |ttl| ttl.as_micros()).to_be_bytes());
    if let Some(Context { dots, lww }) = context {
        for (dot, _) in dots {
            part(&dot.actor().0.to_be_bytes());
            part(&dot.seq().to_be_bytes());
        }
        part(&lww.map_or(0, |seen| seen.ts().micros()).to_be_bytes());
    }
    if let Change::Put { value, content_type } = change {
        part(value);
        part(content_type.as_deref().unwrap_or_default().as_bytes());
    }
    OpId(hasher.digest128().to_be_bytes())
}

/// Translates a page. A page ends before a damaged key, and the next page starts with the error.
fn page(
    answer: coordinator::ScanAnswer,
    table: &Table,
    contexts: &Contexts,
    resolve_lww: bool,
) -> Result<ScanAnswer, KvError> {
    let coordinator::ScanAnswer { entries: partitions, visible_at, next, timing } = answer;
    let damaged = || CoordinatorError::Damaged { need: 1, acked: 1, damaged: 1, replicas: Vec::new() };
    let mut next = next.map(|next| row::named_key(table, next)).transpose().map_err(|_| damaged())?;
    let mut entries: Vec<ScanEntry> = Vec::with_capacity(partitions.len());
    for coordinator::ScanEntry { key, token, partition } in partitions {
        let presented = present_key(&key, &partition, table, visible_at, resolve_lww);
        let (Ok(presented), Ok(key)) = (presented, row::named_key(table, key)) else {
            next = Some(entries.last().ok_or_else(damaged)?.key.clone());
            break;
        };
        if presented.found != Found::Nothing {
            let context = contexts.seal(&presented.context, &key);
            entries.push(ScanEntry { key, token, found: presented.found, context });
        }
    }
    Ok(ScanAnswer { entries, next, timing })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::Partition;
    use kula_placement::{Datacentre, KeyspaceSettings, Partitioner, RingContextKey, RingFacts, RingNode, Secret};
    use kula_schema::{TableDefinition, TableOptions};
    use kula_types::{ClusterId, Consistency, Dot, Mono, NodeId};
    use std::{collections::BTreeMap, sync::Mutex};

    /// One node that owns everything.
    fn ring() -> Ring {
        let id = "00000000-0000-0000-0000-00000000000c".parse().unwrap();
        let node = RingNode {
            id: NodeId(id),
            name: "n1".into(),
            address: "127.0.0.1:7000".into(),
            dc: "dc1".into(),
            rack: "r1".into(),
            weight: 1,
        };
        Ring::new(RingFacts {
            version: 1,
            cluster: ClusterId(id),
            name: "test".into(),
            partitioner: Partitioner::Murmur3,
            partitions: 8,
            rf_balanced: 1,
            nodes: vec![node],
            datacentres: vec![Datacentre { name: "dc1".into(), owners: vec![0; 8] }],
            keyspaces: BTreeMap::from([("kv".parse().unwrap(), KeyspaceSettings::default())]),
            context_keys: vec![RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None }],
            staged: Vec::new(),
            transfer: None,
            owned_since: Vec::new(),
            format: kula_placement::form::FORMAT_NEWEST,
            is_converted: false,
        })
        .unwrap()
    }

    /// The built-in bucket `kv.default` and an LWW table `kv.lww`.
    fn schema() -> Schema {
        let mut schema = Schema::first();
        let options = TableOptions::default();
        let definition = TableDefinition::simple("lww".parse().unwrap(), TableKind::Lww, options);
        let (delta, _) =
            schema.create_table(&"kv".parse().unwrap(), &definition, Timestamp::from_micros(1).unwrap()).unwrap();
        kula_lattice::Join::join(&mut schema, delta);
        schema
    }

    fn target(table: &str, key: &str) -> Target {
        Target { keyspace: "kv".into(), table: table.into(), key: PartitionKey::copy_from(key.as_bytes()) }
    }

    /// Takes an answer, for the test to look at.
    type SharedAnswer<T> = Arc<Mutex<Option<Result<T, KvError>>>>;

    fn waiting<T: Send + 'static>() -> (Reply<Result<T, KvError>>, SharedAnswer<T>) {
        let answered = SharedAnswer::<T>::default();
        let here = Arc::clone(&answered);
        (Reply::new(move |answer: Result<_, Lost>| *here.lock().unwrap() = answer.ok()), answered)
    }

    /// The result of a put: the coordinator's request, or the refusal.
    fn put(table: &str, change: impl FnOnce(&mut Write)) -> Result<(KeyWrite, SharedAnswer<WriteAnswer>), KvError> {
        let (reply, answered) = waiting();
        let mut write = Write {
            target: target(table, "k"),
            change: Change::Put { value: Bytes::from_static(b"milk"), content_type: Some("text/plain".into()) },
            context: None,
            timestamp: None,
            ttl: None,
            idempotency_key: None,
            consistency: Consistency::Quorum,
            deadline: Mono::default(),
            reply,
        };
        change(&mut write);
        let translator = Translator { ring: &ring(), schema: &schema(), now: Timestamp::from_micros(1_000).unwrap() };
        match translator.write(write) {
            Some(write) => Ok((write, answered)),
            None => Err(answered.lock().unwrap().take().unwrap().unwrap_err()),
        }
    }

    fn refusal(table: &str, change: impl FnOnce(&mut Write)) -> String {
        put(table, change).unwrap_err().to_string()
    }

    #[test]
    fn what_no_coordinator_could_serve_is_refused_at_once() {
        assert_eq!(refusal("nowhere", |_| {}), "table \"nowhere\" does not exist in keyspace \"kv\"");
        assert_eq!(
            refusal("default", |write| write.idempotency_key = Some(Bytes::new())),
            "an idempotency key has 1 to 256 bytes, this one has 0"
        );
        let content_type = Some("x".repeat(256));
        assert_eq!(
            refusal("default", |write| write.change = Change::Put { value: Bytes::new(), content_type }),
            "a content type has at most 255 bytes, this one has 256"
        );
        let error = put("default", |write| write.context = Some("garbage".into())).unwrap_err();
        assert!(matches!(error, KvError::BadContext(kula_lattice::ContextError::Malformed)), "{error}");
    }

    #[test]
    fn a_context_opens_for_its_own_table_and_key_alone() {
        let (write, answered) = put("default", |_| {}).unwrap();
        let dot = Dot::new(kula_types::Actor(5), 0, 1).unwrap();
        let own = Context { dots: vec![(dot, 0)], lww: None };
        write.reply.send(Ok(coordinator::WriteAnswer {
            tries: Vec::new(),
            acked: 1,
            rf: 1,
            hinted: 0,
            guests: 0,
            context: Some(own.clone()),
            replicas: Vec::new(),
            timing: coordinator::Timing::default(),
        }));
        let text = answered.lock().unwrap().take().unwrap().unwrap().context;
        assert_eq!(put("default", |write| write.context.clone_from(&text)).unwrap().0.context, Some(own));
        for (table, key) in [("lww", "k"), ("default", "other")] {
            let follows = |write: &mut Write| (write.target, write.context) = (target(table, key), text.clone());
            let error = put(table, follows).unwrap_err();
            assert!(matches!(error, KvError::BadContext(kula_lattice::ContextError::Misplaced)), "{error}");
        }
    }

    #[test]
    fn a_value_is_one_sibling_of_a_bucket_and_two_cells_of_an_lww_table() {
        let (write, _) = put("default", |_| {}).unwrap();
        assert_eq!(write.change, coordinator::Change::PutSibling { body: envelope::seal("text/plain", b"milk") });
        let (write, _) = put("lww", |_| {}).unwrap();
        let table = schema().resolve("kv", "lww").unwrap();
        let put = |column, value: &'static [u8]| CellChange::Put {
            id: CellId::simple(column),
            value: Bytes::from_static(value),
        };
        let cells = vec![put(table.value_column(), b"milk"), put(table.content_type_column().unwrap(), b"text/plain")];
        let insert = RowAction::Insert { clustering: ClusteringKey::default(), cells };
        assert_eq!(write.change, coordinator::Change::Rows(vec![RowChange::new(insert)]));
    }

    #[test]
    fn a_page_ends_before_a_damaged_key_and_begins_with_its_error() {
        let table = schema().resolve("kv", "default").unwrap();
        let entry = |key: &str, body: &'static [u8]| {
            let dot = Dot::new(kula_types::Actor(5), 0, 1).unwrap();
            let now = Timestamp::from_micros(1).unwrap();
            let sibling = kula_lattice::NewSibling { hlc: now, op_id: None, exp: None, body: Bytes::from_static(body) };
            let cell = kula_lattice::Cell::causal_put(&Context::default(), dot, 0, sibling);
            let partition = Partition::of_cell(ClusteringKey::default(), CellId::simple(table.value_column()), cell);
            let key = PartitionKey::copy_from(key.as_bytes());
            coordinator::ScanEntry { token: Partitioner::Murmur3.token(&key), key, partition }
        };
        let listed = |entries| {
            let (visible_at, timing) = (Timestamp::from_micros(9).unwrap(), coordinator::Timing::default());
            let answer = coordinator::ScanAnswer { entries, visible_at, next: None, timing };
            page(answer, &table, &Contexts::new(&ring(), &table), false)
        };
        let first = listed(vec![entry("a", b"\0milk"), entry("b", b"\x05ab"), entry("c", b"\0eggs")]).unwrap();
        assert_eq!((first.entries.len(), first.next), (1, Some(PartitionKey::copy_from(b"a"))));
        let error = listed(vec![entry("b", b"\x05ab")]).unwrap_err();
        assert!(matches!(error, KvError::Coordinator { error: CoordinatorError::Damaged { .. }, .. }), "{error}");
    }
}

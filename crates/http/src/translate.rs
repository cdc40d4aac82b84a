//! Turns errors of other crates into problems that a user can act on. This is the only place that does so.
//!
//! Users see what happened, the numbers and the next step, but no file names, `Debug` output or internal terms. The one
//! exception is the name of a full mailbox, because `kula actors` shows the same name.

use crate::{
    limits::BATCH_ITEMS_MAX,
    problem::{Applied, Problem, ReplicaNote},
    refusal::Refusal,
};
use kula_actor::{Lost, MailboxError};
use kula_coordinator::{self as coordinator, CoordinatorError, ReplicaReport};
use kula_extension::RouteError;
use kula_kv::KvError;
use kula_lattice::ContextError;
use kula_operator::{OperatorError, codes};
use kula_types::{Name, Overload, UnitError, span::millis};

const READ_AGAIN: &str = "read the key again and send the Kula-Context of that answer, unchanged";
const SEE_PAGES: &str = "/openapi.json lists every route";
const SLOWER: &str = "repeat after Retry-After with some random spread; kula actors: what is busy";
const REPEAT_SAFELY: &str = "repeat it with the same Idempotency-Key, or read the key first";
const DISK: &str = "free space on the data directory's file system, where less than `storage.reserve` is left; writes resume by themselves";
const ELSEWHERE: &str = "send it to another node, or again when this one is back";

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.to_string();
        let about = |code, hint: &str| Problem::new(code, detail.clone(), hint);
        match refusal {
            Refusal::KeyEmpty | Refusal::KeyEscape { .. } => {
                about(&codes::KEY_ENCODING, "percent-encode the key's bytes once, or use ?key-encoding=base64url")
            }
            Refusal::KeyBase64 => about(&codes::KEY_ENCODING, "use the alphabet A-Z a-z 0-9 - _ without padding"),
            Refusal::KeyTooLong { .. } => {
                about(&codes::KEY_TOO_LONG, "use a shorter key, such as a hash of the long one")
            }
            Refusal::ValueTooLarge { .. } => {
                about(&codes::VALUE_TOO_LARGE, "split the value under several keys, or compress it")
            }
            Refusal::ConsistencyLevel(_) => about(
                &codes::CONSISTENCY_LEVEL,
                "leave Kula-Consistency out to get quorum, or name one of these levels",
            ),
            Refusal::Header { name, .. } => about(&codes::HEADER, &format!("correct {name}, or leave it out")),
            Refusal::HeaderTwice { name } => about(&codes::HEADER, &format!("send {name} once")),
            Refusal::HeaderUnknown { .. } => about(
                &codes::HEADER,
                "known are Kula-Consistency, Kula-Context, Kula-TTL, Kula-Timestamp and Kula-Deadline-Ms",
            ),
            Refusal::Parameter { .. } => about(&codes::PARAMETER, "correct the parameter, or leave it out"),
            Refusal::Json { .. } => about(&codes::JSON, "correct the body; /openapi.json lists its fields"),
            Refusal::NoSuchRoute => about(&codes::NO_SUCH_ROUTE, SEE_PAGES),
            Refusal::MethodNotAllowed { allow } => {
                let problem = about(&codes::METHOD_NOT_ALLOWED, &format!("use {allow}"));
                Problem { allow: Some(allow), ..problem }
            }
            Refusal::HeadTooLarge { .. } => about(
                &codes::HEAD_TOO_LARGE,
                "send fewer or shorter headers; cookies of another service are a usual cause",
            ),
            Refusal::BodyTooSlow => about(&codes::BODY_TOO_SLOW, "send the request again, faster").close(),
            Refusal::BodyIncomplete => about(&codes::BODY_INCOMPLETE, "send the request again").close(),
            Refusal::BodyEncoded => about(&codes::BODY_ENCODED, "send the value without Content-Encoding"),
            Refusal::ForeignHost { host } => about(
                &codes::FOREIGN_HOST,
                "use the node's address or localhost; or, if the name is yours, add it to listen.http_hosts",
            )
            .fact("host", host),
            Refusal::ForeignPage { origin } => about(
                &codes::FOREIGN_PAGE,
                "ask from a program; a page asks its own server, which may ask this node without an Origin",
            )
            .fact("origin", origin),
            Refusal::ContentType { .. } => about(&codes::CONTENT_TYPE, "send Content-Type: application/json"),
            Refusal::BatchTooLarge { .. } => {
                about(&codes::BATCH_TOO_LARGE, &format!("send at most {BATCH_ITEMS_MAX} items at once"))
            }
            Refusal::ConditionalWrite => {
                about(&codes::CONDITIONAL_WRITE, "write one key of a bucket or a last-writer-wins table")
            }
            Refusal::SerialLevel => {
                about(&codes::CONSISTENCY_LEVEL, "ask at quorum, or give the write If-Match or If-None-Match")
            }
            Refusal::NotThereYet { .. } => about(&codes::NOT_THERE_YET, "/openapi.json lists what this node can do"),
            Refusal::Starting | Refusal::Replaying { .. } => {
                about(&codes::NOT_READY, "wait until /healthz/ready answers 200").retry()
            }
            Refusal::NotServing { .. } => {
                about(&codes::NOT_SERVING, "send requests to another node; kula status: whom this node reaches").retry()
            }
            Refusal::Waiting { .. } => about(
                &codes::WAITING_FOR_RING,
                "kula status: whom this node sees; start the others with the same cluster name and the same seeds",
            )
            .retry(),
            Refusal::RefusedByCluster { .. } => about(&codes::REFUSED_BY_CLUSTER, ELSEWHERE).retry(),
            Refusal::Stopping => about(&codes::SHUTTING_DOWN, ELSEWHERE).retry(),
            Refusal::ClientConnections { max } => about(
                &codes::TOO_MANY_CONNECTIONS,
                "keep fewer connections and send more over each; for a proxy: listen.connections_per_client=0",
            )
            .fact("connections_max", max)
            .retry(),
            Refusal::Connections { max } => {
                about(&codes::TOO_MANY_CONNECTIONS, "close idle connections, or use another node")
                    .fact("connections_max", max)
                    .retry()
            }
        }
    }
}

impl From<KvError> for Problem {
    fn from(error: KvError) -> Self {
        let detail = error.to_string();
        let about = |hint: &str| Problem::new(&codes::HEADER, detail.clone(), hint).applied(Applied::No);
        match error {
            KvError::ContentTypeTooLong { .. } => about("shorten Content-Type, or leave it out"),
            KvError::IdempotencyKeyLength { .. } => about("shorten Idempotency-Key, or leave it out"),
            KvError::BadContext(error) => bad_context(&error),
            KvError::NeedsCql { .. } => {
                Problem::new(&codes::NEEDS_CQL, detail, "kula cql: reads and writes any table").applied(Applied::No)
            }
            KvError::Typed { keyspace, table, kind } => {
                let hint = format!("use /crdt/{keyspace}/{table}/KEY");
                Problem::new(&codes::WRONG_KIND, detail, hint).fact("kind", kind.as_str())
            }
            KvError::KeyValue(_) | KvError::KeyNotText { .. } => {
                Problem::new(&codes::KEY_ENCODING, detail, "write the key as CQL does, without quotes")
            }
            KvError::Coordinator { error, context } => Problem { context, ..error.into() },
        }
    }
}

impl From<CoordinatorError> for Problem {
    fn from(error: CoordinatorError) -> Self {
        let applied = error.applied().into();
        let detail = error.to_string();
        let code = codes::of_coordinator(&error);
        let about = |hint: &str| Problem::new(code, detail.clone(), hint).applied(applied);
        match error {
            CoordinatorError::UnknownKeyspace { keyspace } => {
                about(&make_keyspace(&keyspace)).fact("keyspace", keyspace)
            }
            CoordinatorError::UnknownTable { keyspace, table } => {
                let hint = make_table(&keyspace, &table);
                about(&hint).fact("keyspace", keyspace).fact("table", table)
            }
            CoordinatorError::KeyLength { .. } => about("use a key within these bounds"),
            CoordinatorError::ValueTooLarge { .. } => about("split the value under several keys"),
            CoordinatorError::RowTooLarge { .. } => about("delete a part of the row, or spread it over several"),
            CoordinatorError::ChangeTooLarge { .. } => about("write them one after the other"),
            CoordinatorError::TimestampNotAllowed => about("leave Kula-Timestamp out, or use a table made with --lww"),
            CoordinatorError::TimestampUnit(UnitError { micros, .. }) => {
                about(&format!("send Kula-Timestamp: {micros}, or leave it out")).fact("micros", micros)
            }
            CoordinatorError::LevelNotAllowed { n, rf } => {
                about("ask for no more replicas than the keyspace has").fact("asked", n).fact("rf", rf)
            }
            CoordinatorError::IdempotencyKeyNotKept { need, rf } => {
                about("ask for the level quorum, or leave Idempotency-Key out").fact("asked", need).fact("rf", rf)
            }
            CoordinatorError::IndexBuilding { .. } => about("ask again when the index is built"),
            CoordinatorError::ReadAtAny => about("read at the level one, or a higher one"),
            CoordinatorError::Unavailable { need, alive, replicas } => Problem {
                need: Some(need),
                alive: Some(alive),
                replicas: Some(notes(replicas)),
                ..about("kula status: which nodes are down; ask again when they are back, or for a lower level").retry()
            },
            CoordinatorError::ClockLease => about("repeat after a second; then look at the disk").retry(),
            CoordinatorError::Stopping => about(ELSEWHERE).retry(),
            CoordinatorError::Overloaded { overload, .. } => overloaded(&overload, applied),
            CoordinatorError::SiblingCap { siblings, bytes, .. } => {
                about("merge what GET shows and write it with the context of that read")
                    .fact("siblings", siblings)
                    .fact("sibling_bytes", bytes)
            }
            CoordinatorError::NoHigherTimestamp => {
                about("use another key, or delete the data in CQL with that timestamp")
            }
            CoordinatorError::BelowSeal { date } => {
                about("send a later Kula-Timestamp, or none").fact("horizon", date.micros())
            }
            CoordinatorError::ClockAhead { by, .. } => {
                about("send microseconds since 1970, or no Kula-Timestamp; then compare the nodes' clocks")
                    .fact("ahead_ms", millis(by))
            }
            CoordinatorError::DiskFull { .. } => about(DISK).retry(),
            CoordinatorError::Damaged { need, acked, damaged, replicas } => Problem {
                need: Some(need),
                acked: Some(acked),
                replicas: Some(notes(replicas)),
                ..about("ask at a level that other replicas can meet; this is not a 404").fact("damaged", damaged)
            },
            CoordinatorError::ContextNotMet { acked, replicas } => Problem {
                acked: Some(acked),
                replicas: Some(notes(replicas)),
                ..about("repeat it, also through another node; or leave Kula-Context out to read what is within reach")
            },
            CoordinatorError::Timeout { need, acked, replicas } => Problem {
                need: Some(need),
                acked: Some(acked),
                replicas: Some(notes(replicas)),
                ..about(REPEAT_SAFELY)
            },
        }
    }
}

impl From<coordinator::Applied> for Applied {
    fn from(applied: coordinator::Applied) -> Self {
        match applied {
            coordinator::Applied::No => Applied::No,
            coordinator::Applied::Unknown => Applied::Unknown,
        }
    }
}

impl From<OperatorError> for Problem {
    fn from(error: OperatorError) -> Self {
        let (code, detail) = (error.code(), error.to_string());
        let about = |hint: &str| Problem::new(code, detail.clone(), hint);
        match error {
            OperatorError::UnknownKeyspace { keyspace } => about(&make_keyspace(&keyspace)).fact("keyspace", keyspace),
            OperatorError::UnknownTable { keyspace, table } => {
                let hint = make_table(&keyspace, &table);
                about(&hint).fact("keyspace", keyspace).fact("table", table)
            }
            OperatorError::UnknownNode { node } => about("kula ring: the names of the nodes").fact("node", node),
            OperatorError::UnknownTask { task } => about("kula task list: the tasks of all nodes").fact("task", task),
            OperatorError::TaskOver { task } => {
                about(&format!("kula task show {task}: how it ended")).fact("task", task)
            }
            OperatorError::UnknownSnapshot { snapshot } => {
                about("kula snapshot list: the snapshots of all nodes").fact("snapshot", snapshot)
            }
            OperatorError::TaskNotThereYet { .. } => about("/openapi.json lists what this node can do"),
            OperatorError::KeyspaceExists { keyspace } => about(&format!("kula keyspace show {keyspace}")),
            OperatorError::TableExists { keyspace, table } => about(&format!("kula table show {keyspace}.{table}")),
            OperatorError::Conflict { next, .. } => about(&next),
            OperatorError::PlanConflict { next, .. } => about(&next),
            OperatorError::UpgradeUnfinished { .. } => {
                about("start these nodes with the new release; kula upgrade status: what each runs")
            }
            OperatorError::Name(_) => {
                about("choose a name of a-z, 0-9 and _: up to 48 for a keyspace, and 222 for a table")
            }
            OperatorError::Setting { name: name @ "table", .. } => {
                about("kula table list: what exists").fact("setting", name)
            }
            OperatorError::Setting { name: name @ "task", .. } => {
                about("/openapi.json lists the kinds of tasks").fact("setting", name)
            }
            OperatorError::Setting { name, .. } => {
                let of = if matches!(name, "kind" | "options") { "table" } else { "keyspace" };
                about(&format!("kula {of} create --help: what {name} takes")).fact("setting", name)
            }
            OperatorError::OptionNotThereYet { .. } => about("leave the setting out for now"),
            OperatorError::MovesData { .. } => {
                about("kula plan --help: plans such a change; kula plan show: what it would move")
            }
            OperatorError::WaitingForRing { sentence } => Refusal::Waiting { sentence }.into(),
            OperatorError::Absent(it) => {
                about(&it.next()).applied(Applied::No).fact("need", it.need).fact("answered", it.reached).retry()
            }
            OperatorError::NoRingMajority { need, answered, may_have_changed } => {
                let applied = if may_have_changed { Applied::Unknown } else { Applied::No };
                about("kula status: which members are down; ask again when they are back")
                    .applied(applied)
                    .fact("need", need)
                    .fact("answered", answered)
                    .retry()
            }
            OperatorError::NoSchemaMajority { need, answered } => about(OperatorError::WITHOUT_MAJORITY)
                .applied(Applied::No)
                .fact("need", need)
                .fact("answered", answered)
                .retry(),
            OperatorError::RingContested => about("kula keyspace list: what is there now; then ask again").retry(),
            OperatorError::NotEverywhere { lacking } => {
                about("it spreads by itself; kula status: whether all nodes agree")
                    .applied(Applied::Unknown)
                    .fact("done_here", true)
                    .fact("lacking", lacking)
            }
            OperatorError::NotAnOwner { owners, .. } => {
                let hint = format!("ask {}; kula ring --json: where they are", owners.join(" or "));
                about(&hint).fact("owners", owners)
            }
            OperatorError::Overloaded(overload) => overloaded(&overload, Applied::No),
            OperatorError::DiskRefuses { may_have_changed, .. } => {
                let applied = if may_have_changed { Applied::Unknown } else { Applied::No };
                about(DISK).applied(applied).retry()
            }
            OperatorError::ClockLease => about("repeat after a second; then look at the disk").retry(),
            OperatorError::Key(error) => (*error).into(),
            OperatorError::Damaged => about("ask another replica; this is not a 404"),
            OperatorError::TimedOut => about("see whether it is there now, then repeat it").applied(Applied::Unknown),
            OperatorError::Lost => about("see whether it is there now, then repeat it").applied(Applied::Unknown),
            OperatorError::ShuttingDown => about(ELSEWHERE).retry(),
            // The cause goes to the log only.
            OperatorError::Internal { .. } => Problem::new(
                &codes::INTERNAL,
                "the node met a state that its own rules exclude",
                "report it with the trace and the node's log around this time",
            )
            .applied(Applied::Unknown),
        }
    }
}

/// The mailbox was full or closed, so nothing was sent.
impl From<MailboxError> for Problem {
    fn from(error: MailboxError) -> Self {
        match error {
            MailboxError::Overloaded(overload) => overloaded(&overload, Applied::No),
            MailboxError::Closed { .. } => Refusal::Stopping.into(),
        }
    }
}

impl From<RouteError> for Problem {
    fn from(error: RouteError) -> Self {
        match error {
            RouteError::Query { .. } => {
                Problem::new(&codes::PARAMETER, error.to_string(), "correct the parameter, or leave it out")
            }
            RouteError::NotACommand { .. } => Refusal::MethodNotAllowed { allow: "GET, HEAD" }.into(),
            RouteError::Unknown { .. } => Refusal::NoSuchRoute.into(),
            RouteError::Mailbox(error) => error.into(),
            RouteError::Lost(error) => error.into(),
        }
    }
}

/// The actor that had the request ended before it answered.
impl From<Lost> for Problem {
    fn from(_: Lost) -> Self {
        Problem::new(
            &codes::ANSWER_LOST,
            "the part of the node that held the request ended before it answered",
            REPEAT_SAFELY,
        )
        .applied(Applied::Unknown)
    }
}

/// The coordinator gave no answer before the deadline.
pub fn silent() -> Problem {
    Problem::new(&codes::TIMEOUT, "the deadline passed without any answer", REPEAT_SAFELY).applied(Applied::Unknown)
}

/// The key has no value.
pub fn no_such_key(context: Option<String>) -> Problem {
    let hint = "if it should be there, check the key's encoding and the table";
    Problem { context, ..Problem::new(&codes::NO_SUCH_KEY, "nothing is stored under this key", hint) }
}

pub fn overloaded(overload: &Overload, applied: Applied) -> Problem {
    Problem::new(&codes::OVERLOADED, overload.to_string(), SLOWER)
        .applied(applied)
        .fact("mailbox", overload.what.as_ref())
        .retry()
}

/// The command that creates the missing keyspace, if the name is valid.
fn make_keyspace(keyspace: &str) -> String {
    match keyspace.parse::<Name>() {
        Ok(_) => format!("kula keyspace create {keyspace}"),
        Err(_) => "kula keyspace list: what exists".into(),
    }
}

fn make_table(keyspace: &str, table: &str) -> String {
    match table.parse::<Name>() {
        Ok(_) => format!("kula table create {keyspace}.{table}"),
        Err(_) => "kula table list: what exists".into(),
    }
}

fn bad_context(error: &ContextError) -> Problem {
    let (code, detail) = match error {
        ContextError::Malformed => (&codes::CONTEXT_MALFORMED, "Kula-Context is not a context"),
        ContextError::UnknownKey { .. } => {
            (&codes::CONTEXT_UNKNOWN_KEY, "the context was sealed elsewhere, or too long ago")
        }
        ContextError::Forged => (&codes::CONTEXT_FORGED, "the context's seal does not match what it says"),
        ContextError::Misplaced => (&codes::CONTEXT_MISPLACED, "the context was given out for another key or table"),
    };
    Problem::new(code, detail, READ_AGAIN)
}

fn notes(replicas: Vec<ReplicaReport>) -> Vec<ReplicaNote> {
    let note = |report: ReplicaReport| ReplicaNote {
        outcome: report.outcome.words(),
        id: report.node.to_string(),
        name: report.name,
        wait_ms: millis(report.wait),
    };
    replicas.into_iter().map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_coordinator::ReplicaOutcome;
    use kula_replica::ReplicaError;
    use kula_types::{ConsistencyError, NameError, NodeId, Timestamp};
    use std::time::Duration;

    fn story(problems: impl IntoIterator<Item = Problem>) -> String {
        let shown = problems.into_iter().map(|problem| serde_json::to_string_pretty(&problem.body("0af7")).unwrap());
        shown.collect::<Vec<_>>().join("\n")
    }

    fn report(name: &str, outcome: ReplicaOutcome) -> ReplicaReport {
        let node: NodeId = serde_json::from_str("\"6f1d1f2e-0000-4000-8000-000000000001\"").unwrap();
        ReplicaReport {
            node,
            name: name.into(),
            outcome,
            wait: Duration::from_millis(7),
            digest: None,
            repaired: false,
        }
    }

    #[test]
    fn what_the_front_door_refuses() {
        let refusals = [
            Refusal::KeyEmpty,
            Refusal::KeyEscape { at: 3 },
            Refusal::KeyBase64,
            Refusal::KeyTooLong { bytes: 5000, max: 4096 },
            Refusal::ValueTooLarge { max: 8 << 20 },
            Refusal::ConsistencyLevel(ConsistencyError { text: "most".into() }),
            Refusal::Header { name: "Kula-TTL", accepts: "whole seconds, 1 to 630720000" },
            Refusal::HeaderTwice { name: "Kula-TTL" },
            Refusal::HeaderUnknown { name: "kula-consistancy".into() },
            Refusal::Parameter { name: "limit".into(), accepts: "a key's routes know key-encoding and resolve" },
            Refusal::Json { what: "unknown field `nmae` at line 1 column 7".into() },
            Refusal::NoSuchRoute,
            Refusal::MethodNotAllowed { allow: "GET, HEAD" },
            Refusal::HeadTooLarge { bytes: 40_000 },
            Refusal::BodyTooSlow,
            Refusal::BodyIncomplete,
            Refusal::BodyEncoded,
            Refusal::ForeignHost { host: "evil.example".into() },
            Refusal::ForeignPage { origin: "https://evil.example".into() },
            Refusal::ContentType { content_type: "text/plain".into() },
            Refusal::BatchTooLarge { what: "the batch has 1001 items" },
            Refusal::ConditionalWrite,
            Refusal::NotThereYet { what: "the stream of events" },
            Refusal::Starting,
            Refusal::Replaying { seconds: 12 },
            Refusal::Waiting { sentence: "waiting for a ring: 2 of 3 expected nodes are visible".into() },
            Refusal::RefusedByCluster { sentence: "n1 refuses this node: it is a copy".into() },
            Refusal::Stopping,
            Refusal::ClientConnections { max: 256 },
            Refusal::Connections { max: 1_024 },
        ];
        insta::assert_snapshot!(story(refusals.map(Problem::from)));
    }

    #[test]
    fn what_a_coordinator_could_not_do() {
        let replicas = || {
            vec![
                report("n1", ReplicaOutcome::Applied),
                report("n2", ReplicaOutcome::Refused(ReplicaError::DiskFull { wrote: false })),
            ]
        };
        let errors = [
            CoordinatorError::UnknownKeyspace { keyspace: "shop".into() },
            CoordinatorError::UnknownTable { keyspace: "shop".into(), table: "carts".into() },
            CoordinatorError::TimestampNotAllowed,
            CoordinatorError::TimestampUnit(Timestamp::from_micros(1_797_500_000).unwrap().check_unit().unwrap_err()),
            CoordinatorError::LevelNotAllowed { n: 5, rf: 3 },
            CoordinatorError::IdempotencyKeyNotKept { need: 1, rf: 3 },
            CoordinatorError::ReadAtAny,
            CoordinatorError::Stopping,
            CoordinatorError::Unavailable { need: 2, alive: 1, replicas: replicas() },
            CoordinatorError::ClockLease,
            CoordinatorError::Overloaded {
                overload: Overload::count(&"coordinator/0".into(), 1024, 1024),
                applied: coordinator::Applied::No,
            },
            CoordinatorError::ClockAhead { by: Duration::from_secs(90) },
            CoordinatorError::DiskFull { applied: coordinator::Applied::No },
            CoordinatorError::Damaged { need: 1, acked: 0, damaged: 1, replicas: replicas() },
            CoordinatorError::Timeout { need: 2, acked: 1, replicas: replicas() },
            CoordinatorError::ContextNotMet { acked: 2, replicas: replicas() },
        ];
        insta::assert_snapshot!(story(errors.map(Problem::from)));
    }

    #[test]
    fn what_a_key_was_not_granted() {
        let (siblings, bytes, applied) = (64, 4096, coordinator::Applied::No);
        let errors = [
            KvError::BadContext(ContextError::Malformed),
            KvError::BadContext(ContextError::Forged),
            KvError::BadContext(ContextError::Misplaced),
            KvError::BadContext(ContextError::UnknownKey { id: 7 }),
            KvError::Coordinator {
                error: CoordinatorError::SiblingCap { siblings, bytes, context: None, applied },
                context: Some("AQOx".into()),
            },
        ];
        insta::assert_snapshot!(story(errors.map(Problem::from)));
    }

    #[test]
    fn what_an_operator_was_not_granted() {
        let errors = [
            OperatorError::KeyspaceExists { keyspace: "shop".into() },
            OperatorError::TableExists { keyspace: "shop".into(), table: "carts".into() },
            OperatorError::Conflict {
                why: "keyspace shop exists already, with other settings".into(),
                next: "kula keyspace show shop".into(),
            },
            OperatorError::PlanConflict {
                why: "nothing is planned".into(),
                next: "kula plan show: what is planned and under way".into(),
            },
            OperatorError::Name(NameError::Character { found: 'S' }),
            OperatorError::UnknownNode { node: "n9".into() },
            OperatorError::UnknownTask { task: "9f31c2d4".into() },
            OperatorError::TaskOver { task: "9f31c2d4".into() },
            OperatorError::UnknownSnapshot { snapshot: "9f31c2d4".into() },
            OperatorError::TaskNotThereYet { kind: "repair".into() },
            OperatorError::Setting { name: "table", accepts: "a table is named KEYSPACE.TABLE".into() },
            OperatorError::Setting { name: "rf", accepts: "a replication factor is 1 to 32, not 0".into() },
            OperatorError::OptionNotThereYet { what: "the table option default_ttl is not there yet".into() },
            OperatorError::MovesData { what: "another replication factor of kv".into() },
            OperatorError::WaitingForRing { sentence: "waiting for a ring: 2 of 3 expected nodes are visible".into() },
            OperatorError::NoRingMajority { need: 2, answered: 1, may_have_changed: false },
            OperatorError::NoRingMajority { need: 3, answered: 2, may_have_changed: true },
            OperatorError::RingContested,
            OperatorError::NotEverywhere { lacking: vec!["n2".into(), "n3".into()] },
            OperatorError::NotAnOwner { node: "n1".into(), owners: vec!["n2".into(), "n3".into()] },
            OperatorError::TimedOut,
            OperatorError::Lost,
            OperatorError::Internal { what: "a secret of ours".into() },
        ];
        insta::assert_snapshot!(story(errors.map(Problem::from)));
    }

    #[test]
    fn what_nobody_answered() {
        let full = MailboxError::Overloaded(Overload::count(&"coordinator/1".into(), 1024, 1024));
        let closed = MailboxError::Closed { path: "coordinator/1".into() };
        let problems = [full.into(), closed.into(), Lost.into(), silent(), no_such_key(Some("AQOx".into()))];
        insta::assert_snapshot!(story(problems));
    }
}

//! The running CQL statements of all members, and the commands that stop them (`docs/operate/stop-queries.md`).
//!
//! A driver may ask any node for the next page of a read, so a read keeps its id across pages and nodes, and a cancel goes to
//! all members. These verbs use the urgent lane, because they are needed when the lane of requests is full.

use crate::{
    Operator,
    codes::{self, Code},
    gather::{Answers, Missing},
    limits,
};
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    str::FromStr,
};

/// Identifies one execution of a statement with all its pages. Its text has 12 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct QueryId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the id of a statement has 12 hexadecimal digits, as `kula queries` shows it")]
pub struct NoQueryId;

/// The state of an execution on one node. Of two reports about one page, that with the later variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryState {
    /// The last page was served or refused. The report only overrules other nodes' reports of earlier pages.
    Ended,
    /// The client has got a page, and has not asked for the next one yet.
    BetweenPages,
    Running,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryReport {
    pub id: QueryId,
    /// The text without its values.
    pub statement: String,
    pub is_write: bool,
    /// The role that logged in; None on a node without roles.
    pub role: Option<String>,
    pub address: IpAddr,
    pub port: u16,
    /// Time since the first page began.
    pub age_us: u64,
    /// The number of the current or last page, from 1.
    pub page: u32,
    pub state: QueryState,
}

/// One node's executions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeQueries {
    pub queries: Vec<QueryReport>,
    /// The number of younger executions that are left out.
    pub omitted: u64,
    /// The ids and last pages of reads that have just ended. Other nodes may still report their earlier pages.
    pub ended: Vec<(QueryId, u32)>,
}

/// The connections that an operator closes: those that have all given properties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientFilter {
    pub address: Option<IpAddr>,
    pub port: Option<u16>,
    pub role: Option<String>,
}

/// The outcome of a disconnect on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeDisconnects {
    pub closed: u64,
    /// The clients' long reads with several pages, which their drivers would continue on new connections.
    pub reads: Vec<QueryId>,
}

/// The executions of the CQL front end.
pub trait CqlQueries: Send + Sync {
    /// The oldest executions.
    fn list(&self, count_max: usize) -> NodeQueries;
    /// Stops a read, and refuses its further pages from now on. Returns what this node knew of the execution.
    fn cancel(&self, id: QueryId) -> Option<QueryReport>;
    fn disconnect(&self, clients: &ClientFilter) -> NodeDisconnects;
}

/// Asks for the receiver's `NodeQueries`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskQueries;

/// The answer is the list of what `CqlQueries::cancel` has found, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct CancelQueries(pub Vec<QueryId>);

/// The answer is that of `CqlQueries::disconnect`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct DisconnectClients(pub ClientFilter);

impl Verb for AskQueries {
    const CODE: u16 = 0x0733;
    const NAME: &'static str = "ask_queries";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

impl Verb for CancelQueries {
    const CODE: u16 = 0x0734;
    const NAME: &'static str = "cancel_queries";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

impl Verb for DisconnectClients {
    const CODE: u16 = 0x0735;
    const NAME: &'static str = "disconnect_clients";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

#[derive(Debug, Serialize)]
struct QueryView {
    /// The coordinator of the current or last page.
    node: String,
    #[serde(flatten)]
    report: QueryReport,
}

/// The answer of `GET /v1/cluster/queries`.
#[derive(Debug, Serialize)]
pub struct ClusterQueries {
    /// The oldest comes first.
    queries: Vec<QueryView>,
    omitted: u64,
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
pub struct Cancelled {
    query: QueryView,
    /// Members that may still serve pages of the read.
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
pub struct Disconnected {
    /// The closed connections by node, for the nodes that had any.
    closed: BTreeMap<String, u64>,
    /// The number of reads with several pages that were cancelled.
    cancelled: usize,
    missing: Vec<Missing>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CancelError {
    #[error("no statement {id} is running{}", on_others(.missing))]
    NotRunning { id: QueryId, missing: Vec<String> },
    #[error("{id} is a write, which its replicas may have stored already; it ends by its timeout")]
    IsWrite { id: QueryId },
}

fn on_others(missing: &[String]) -> String {
    if missing.is_empty() { String::new() } else { format!(", unless on {}", crate::survey::listed(missing)) }
}

impl CancelError {
    pub fn code(&self) -> &'static Code {
        match self {
            CancelError::NotRunning { .. } => &codes::NO_SUCH_QUERY,
            CancelError::IsWrite { .. } => &codes::QUERY_IS_WRITE,
        }
    }

    pub fn next(&self) -> &'static str {
        match self {
            CancelError::NotRunning { .. } => "kula queries: the statements that are running now",
            CancelError::IsWrite { .. } => "kula queries disconnect --help: how to close the connections of its client",
        }
    }
}

impl QueryId {
    /// The id with the low 48 bits of `bits`.
    pub const fn of(bits: u64) -> QueryId {
        QueryId(bits & 0xffff_ffff_ffff)
    }

    pub const fn bits(self) -> u64 {
        self.0
    }
}

impl fmt::Display for QueryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0)
    }
}

impl FromStr for QueryId {
    type Err = NoQueryId;

    fn from_str(text: &str) -> Result<QueryId, NoQueryId> {
        let is_id = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_id).map(QueryId).ok_or(NoQueryId)
    }
}

impl From<QueryId> for String {
    fn from(id: QueryId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for QueryId {
    type Error = NoQueryId;

    fn try_from(text: String) -> Result<QueryId, NoQueryId> {
        text.parse()
    }
}

impl ClientFilter {
    pub fn matches(&self, client: std::net::SocketAddr, role: Option<&str>) -> bool {
        self.address.is_none_or(|address| address.to_canonical() == client.ip().to_canonical())
            && self.port.is_none_or(|port| port == client.port())
            && self.role.as_deref().is_none_or(|wanted| role == Some(wanted))
    }
}

/// One entry for each execution that has not ended, from the node with its latest page. The oldest comes first.
fn unfinished(
    by_node: impl IntoIterator<Item = (String, Vec<QueryReport>)>,
    mut ended: Vec<(QueryId, u32)>,
) -> Vec<QueryView> {
    let mut all = Vec::new();
    for (node, reports) in by_node {
        all.extend(reports.into_iter().map(|report| QueryView { node: node.clone(), report }));
    }
    all.sort_by_key(|QueryView { report, .. }| (report.id, Reverse((report.page, report.state))));
    all.dedup_by_key(|view| view.report.id);
    ended.sort_unstable();
    let has_later_end = |report: &QueryReport| {
        ended.get(ended.partition_point(|end| *end <= (report.id, report.page))).is_some_and(|(id, _)| *id == report.id)
    };
    all.retain(|view| view.report.state != QueryState::Ended && !has_later_end(&view.report));
    all.sort_by_key(|view| Reverse(view.report.age_us));
    all
}

/// The members that missed one of a command's two rounds, each once.
fn missing_in_either(mut first: Vec<Missing>, second: Vec<Missing>) -> Vec<Missing> {
    first.extend(second);
    first.sort_by_cached_key(|member| crate::by_number(&member.name));
    first.dedup_by(|later, earlier| later.name == earlier.name);
    first
}

impl Operator {
    pub async fn cluster_queries(&self) -> ClusterQueries {
        let Answers { given, missing } = self.gather_apart(self.own_queries(), &AskQueries).await;
        let omitted = given.iter().map(|(_, answer)| answer.omitted).fold(0, u64::saturating_add);
        let ended = Vec::from_iter(given.iter().flat_map(|(_, answer)| answer.ended.iter().copied()));
        let by_node = given.into_iter().map(|(node, answer)| (node, answer.queries));
        ClusterQueries { queries: unfinished(by_node, ended), omitted, missing }
    }

    pub async fn cancel_query(&self, id: QueryId) -> Result<Cancelled, CancelError> {
        let (mut found, missing) = self.cancel_everywhere(vec![id]).await;
        match found.pop() {
            Some(query) if query.report.is_write => Err(CancelError::IsWrite { id }),
            Some(query) => Ok(Cancelled { query, missing }),
            None => Err(CancelError::NotRunning { id, missing: missing.into_iter().map(|it| it.name).collect() }),
        }
    }

    pub async fn disconnect_clients(&self, clients: ClientFilter) -> Disconnected {
        let own = self.disconnect_own(&clients);
        let Answers { given, missing } = self.gather_apart(own, &DisconnectClients(clients)).await;
        let reads = BTreeSet::from_iter(given.iter().flat_map(|(_, answer)| answer.reads.iter().copied()));
        let reads = Vec::from_iter(reads.into_iter().take(limits::QUERIES_MAX));
        let cancelled = reads.len();
        let missed_cancel = if cancelled > 0 { self.cancel_everywhere(reads).await.1 } else { Vec::new() };
        let closed = given.into_iter().map(|(node, answer)| (node, answer.closed)).filter(|(_, count)| *count > 0);
        Disconnected { closed: closed.collect(), cancelled, missing: missing_in_either(missing, missed_cancel) }
    }

    /// Returns the executions that had not ended, and the members that did not answer.
    async fn cancel_everywhere(&self, ids: Vec<QueryId>) -> (Vec<QueryView>, Vec<Missing>) {
        let Answers { given, missing } = self.gather_apart(self.cancel_own(&ids), &CancelQueries(ids)).await;
        (unfinished(given, Vec::new()), missing)
    }

    pub(crate) fn own_queries(&self) -> NodeQueries {
        self.sources.queries.get().map(|queries| queries.list(limits::QUERIES_MAX)).unwrap_or_default()
    }

    pub(crate) fn cancel_own(&self, ids: &[QueryId]) -> Vec<QueryReport> {
        ids.iter().take(limits::QUERIES_MAX).filter_map(|id| self.sources.queries.get()?.cancel(*id)).collect()
    }

    pub(crate) fn disconnect_own(&self, clients: &ClientFilter) -> NodeDisconnects {
        self.sources.queries.get().map(|queries| queries.disconnect(clients)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{QueryState::*, *};
    use crate::gather::Gap;

    #[test]
    fn a_member_that_misses_only_the_cancel_of_a_disconnect_is_named() {
        let round =
            |names: &[&str], gap| Vec::from_iter(names.iter().map(|name| Missing { name: (*name).into(), gap }));
        let missing = missing_in_either(round(&["n10"], Gap::Unreachable), round(&["n2", "n10"], Gap::Silent));
        let missing = Vec::from_iter(missing.iter().map(|it| (it.name.as_str(), it.gap)));
        assert_eq!(missing, [("n2", Gap::Silent), ("n10", Gap::Unreachable)]);
    }

    #[test]
    fn a_read_whose_pages_went_to_several_nodes_is_listed_once_until_it_ends() {
        let report = |(node, id, page, state): (&str, u64, u32, QueryState)| {
            let (id, age_us, address) = (QueryId::of(id), id, IpAddr::from([10, 0, 0, 1]));
            let (statement, is_write, role, port) = (String::new(), false, None, 1);
            (node.to_owned(), vec![QueryReport { id, statement, is_write, role, address, port, age_us, page, state }])
        };
        let reports = [
            ("n1", 1, 2, BetweenPages),
            ("n2", 1, 3, Running),
            ("n1", 2, 4, BetweenPages),
            ("n2", 2, 5, Ended),
            // A driver has repeated a page that failed.
            ("n1", 3, 7, Ended),
            ("n3", 3, 7, Running),
            ("n3", 4, 2, BetweenPages),
            ("n3", 5, 2, BetweenPages),
        ];
        let listed = unfinished(reports.map(report), vec![(QueryId::of(5), 3), (QueryId::of(3), 7)]);
        let listed = Vec::from_iter(listed.iter().map(|it| (it.report.id.bits(), it.node.as_str())));
        assert_eq!(listed, [(4, "n3"), (3, "n3"), (1, "n2")]);
    }

    #[test]
    fn the_bytes_between_nodes_stay() {
        let filter = ClientFilter { address: Some([10, 0, 0, 1].into()), port: Some(7), role: Some("a".into()) };
        assert_eq!(
            &kula_wire::encode(&DisconnectClients(filter)).unwrap()[..],
            b"\x01\x00\x0a\0\0\x01\x01\x07\x01\x01a"
        );
        assert_eq!(&kula_wire::encode(&CancelQueries(vec![QueryId::of(255)])).unwrap()[..], b"\x01\x0c0000000000ff");
        for wrong in ["", "ff", "+000000000ff", "0000000000fg", "00000000000ff"] {
            assert_eq!(wrong.parse::<QueryId>(), Err(NoQueryId));
        }
    }
}

//! Pairs a node's requests with the entries of its audit. Racing clients overlap in time, so the pairs are a bipartite matching.

use super::lines::{Ending, Entry};
use crate::{
    consumer::Micros,
    model::schema::KEYSPACE,
    world::requests::{Answer, Request},
};
use std::collections::BTreeSet;

/// The time before a kill whose lines may be missing (`docs/operate/audit.md`).
const LOST_WITHIN: Micros = 1_000_000;
/// The errors for a table that does not exist, and so has no audit. The code of the first also stands for an unknown column.
const GONE: [&str; 2] = ["there is no table", "(K0402)"];

/// A request that has a line if its table exists.
struct Expected<'a> {
    request: &'a Request,
    access: &'static str,
    /// The tables that the request names; None for a view, which counts as its table.
    tables: Option<BTreeSet<String>>,
    /// Whether a kill may have taken the request's lines.
    may_be_lost: bool,
}

/// Returns a label for the tally of each request, or the first difference.
pub fn judge(requests: &[Request], entries: &[Entry]) -> Result<Vec<&'static str>, String> {
    if let Some(entry) = entries.iter().find(|entry| entry.statement.replace("audit = 'all'", "").contains('\'')) {
        return Err(format!("a value stands in {entry:?}"));
    }
    let mut expected = Vec::from_iter(requests.iter().filter_map(|request| Expected::of(request, entries)));
    // A request keeps a line once it has one, so those that need one come first.
    expected.sort_by_key(|it| it.excuse().is_some());
    let (mut owners, mut counted) = (vec![None; entries.len()], Vec::new());
    for (index, it) in expected.iter().enumerate() {
        let has_line = assign(index, &expected, entries, &mut owners, &mut BTreeSet::new());
        counted.push(match (has_line, &it.request.answer) {
            (true, Answer::Done) => "audit: requests that succeeded",
            (true, Answer::Error { .. }) => "audit: requests that failed or were refused",
            (true, Answer::Missing) => "audit: lines of requests without an answer",
            (false, _) => it.excuse().ok_or_else(|| {
                format!("no line has {:?}; those of its time are {:?}", it.request, &entries[it.window(entries)])
            })?,
        });
    }
    // Commands and the archive's followers use HTTP too.
    match entries.iter().zip(owners).find(|(entry, owner)| entry.is_cql && owner.is_none()) {
        Some((entry, _)) => Err(format!("no client has sent {entry:?}")),
        None => Ok(counted),
    }
}

/// Finds an entry for a request, and moves the owners of entries to others where that helps (Kuhn's algorithm).
fn assign(
    request: usize,
    expected: &[Expected],
    entries: &[Entry],
    owners: &mut [Option<usize>],
    tried: &mut BTreeSet<usize>,
) -> bool {
    for entry in expected[request].window(entries).filter(|entry| expected[request].fits(&entries[*entry])) {
        if tried.insert(entry) && owners[entry].is_none_or(|owner| assign(owner, expected, entries, owners, tried)) {
            owners[entry] = Some(request);
            return true;
        }
    }
    false
}

impl<'a> Expected<'a> {
    fn of(request: &'a Request, entries: &[Entry]) -> Option<Expected<'a>> {
        let text = request.text.replace(&format!("/changes/{KEYSPACE}/"), &format!("{KEYSPACE}."));
        let text = text.replace(&format!("DROP KEYSPACE {KEYSPACE}"), &format!("DROP KEYSPACE {KEYSPACE}.*"));
        let words = Vec::from_iter(text.split([' ', '(', ';']));
        let access = match words[..] {
            ["SELECT" | "GET", ..] => "read",
            ["INSERT" | "UPDATE" | "DELETE" | "BEGIN", ..] if words.contains(&"IF") => "read_write",
            ["INSERT" | "UPDATE" | "DELETE" | "BEGIN", ..] => "write",
            ["CREATE", "TABLE", ..] => "audit",
            [_, "TYPE", ..] | ["CREATE" | "ALTER", "KEYSPACE", ..] => return None,
            _ => "schema",
        };
        let is_table = |word: &&str| word.split_once('.').is_some_and(|(keyspace, _)| keyspace == KEYSPACE);
        let tables = BTreeSet::from_iter(words.iter().copied().filter(is_table).map(String::from));
        // A kill takes only the end of the files.
        let is_at_end = |killed| !entries.iter().any(|entry| request.ended < entry.time && entry.time < killed);
        let may_be_lost = request.killed.is_some_and(|at| at - request.ended <= LOST_WITHIN && is_at_end(at));
        let has_view = tables.iter().any(|name| name.contains("view_"));
        (!tables.is_empty()).then(|| Expected { request, access, tables: (!has_view).then_some(tables), may_be_lost })
    }

    /// The reason why the request may have no line.
    fn excuse(&self) -> Option<&'static str> {
        match &self.request.answer {
            _ if self.may_be_lost => Some("audit: lines that a kill took"),
            Answer::Missing => Some("audit: requests without an answer or a line"),
            Answer::Error { text, .. } if GONE.iter().any(|gone| text.contains(gone)) => {
                Some("audit: requests to a table that was gone")
            }
            Answer::Done | Answer::Error { .. } => None,
        }
    }

    fn window(&self, entries: &[Entry]) -> std::ops::Range<usize> {
        let Request { began, ended, .. } = *self.request;
        entries.partition_point(|entry| entry.time < began)..entries.partition_point(|entry| entry.time <= ended)
    }

    fn fits(&self, entry: &Entry) -> bool {
        let verb = self.request.text.split(' ').next();
        let has_tables = self.tables.as_ref().map_or(entry.tables.len() == 1, |tables| *tables == entry.tables);
        // A statement without a plan is only described.
        let has_verb = matches!(entry.ending, Ending::Refused { .. }) || entry.statement.split(' ').next() == verb;
        let has_outcome = match (&self.request.answer, &entry.ending) {
            (Answer::Missing, _) | (Answer::Done, Ending::Unmarked) => true,
            (Answer::Done, Ending::Refused { .. } | Ending::Failed { .. }) => false,
            (Answer::Error { .. }, Ending::Unmarked) => self.may_be_lost,
            (Answer::Error { text, may_be_applied }, Ending::Refused { code }) => !may_be_applied && is_of(code, text),
            (Answer::Error { text, may_be_applied }, Ending::Failed { code, applied }) => {
                applied == if *may_be_applied { "unknown" } else { "no" } && is_of(code, text)
            }
        };
        entry.is_cql == (verb != Some("GET")) && entry.access == self.access && has_tables && has_verb && has_outcome
    }
}

fn is_of(code: &str, error: &str) -> bool {
    error.contains(&format!("({code})"))
}

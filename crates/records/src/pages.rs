//! Reads a whole table page by page in the ring's order. If a node fails, the next page is read through another,
//! because the start of a page is valid on every node.

use crate::{
    Nodes, Sibling, Stored, Table, TransferError,
    format::{Text, date},
    http::{NodeClient, RequestError, Response, get, strange},
    limits::{PAGE_ENTRIES, PAGE_TIMEOUT, RETRY_FIRST, RETRY_MOST},
    retries::Retries,
    rows::RowPages,
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use kula_clock::stopwatch::now;
use kula_types::Consistency;
use serde::Deserialize;

/// A key with its values.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: Vec<u8>,
    /// The value; of several siblings the newest.
    pub value: Sibling,
    /// The other siblings.
    pub siblings: Vec<Sibling>,
    /// Number of siblings that the node did not show.
    pub more: u64,
}

impl Entry {
    pub fn stored(&self) -> Stored<'_> {
        let Entry { key, value: Sibling { value, content_type, expires }, siblings, more: _ } = self;
        Stored { key, value, content_type, expires: *expires, siblings }
    }
}

/// Options for reading a table.
#[derive(Clone, Copy)]
pub struct Scan<'a> {
    pub table: &'a Table,
    pub consistency: Consistency,
    /// Whether only the newest sibling is read.
    pub newest: bool,
    /// Whether rows come with the timestamps of their cells.
    pub has_stamps: bool,
}

pub struct Pages<'a> {
    form: Form<'a>,
    retries: &'a Retries,
}

enum Form<'a> {
    Values(ValuePages<'a>),
    Rows(Box<RowPages<'a>>),
}

/// The listing of a table over HTTP.
struct ValuePages<'a> {
    nodes: &'a Nodes<'a>,
    clients: Vec<Box<dyn NodeClient>>,
    /// Index of the client that is asked first.
    home: usize,
    path: String,
    /// The path of the table, if it is typed.
    typed_path: Option<String>,
    consistency: String,
    /// The parameter `after` of the next page, as the last answer gave it.
    after: String,
    more: bool,
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    key: Option<Text<'a>>,
    #[serde(borrow)]
    key_base64url: Option<Text<'a>>,
    #[serde(borrow)]
    value: Option<Text<'a>>,
    content_type: Option<String>,
    expires: Option<String>,
    #[serde(borrow, default)]
    siblings: Vec<SiblingLine<'a>>,
    #[serde(default)]
    more: u64,
}

#[derive(Deserialize)]
struct SiblingLine<'a> {
    #[serde(borrow)]
    value: Option<Text<'a>>,
    content_type: Option<String>,
    expires: Option<String>,
    /// RFC 3339, always of the same length, so that the order of texts is that of times.
    written: String,
}

/// Errors of decoding a response as a page.
#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error("a line without a key")]
    NoKey,
    #[error("a line without a value")]
    NoValue,
    #[error("an expiry that is no date")]
    NoDate,
}

impl<'a> Pages<'a> {
    /// As `RowPages::unstamped`.
    pub fn unstamped_rows(&self) -> u64 {
        match &self.form {
            Form::Rows(rows) => rows.unstamped,
            Form::Values(_) => 0,
        }
    }

    /// `through` is the index of the one node that is asked; with None any node is.
    pub fn new(
        scan: Scan<'a>,
        nodes: &'a Nodes<'a>,
        through: Option<usize>,
        retries: &'a Retries,
    ) -> Result<Self, TransferError> {
        let asked = through.map_or(0..nodes.all.len(), |index| index..index + 1);
        let form = match &scan.table.columns {
            Some(columns) => {
                let link = nodes.link_among(&nodes.all[asked], 0, nodes.cql_timeout());
                Form::Rows(Box::new(RowPages::new(scan, columns, link)?))
            }
            None => Form::Values(ValuePages::new(scan, nodes, nodes.clients().drain(asked).collect())),
        };
        Ok(Pages { form, retries })
    }

    /// The next page, which may be empty; None after the last one.
    pub fn next(&mut self) -> Result<Option<Vec<Entry>>, RequestError> {
        let began = now();
        let mut wait = RETRY_FIRST;
        loop {
            let page = match &mut self.form {
                Form::Values(pages) => pages.page().inspect_err(|_| pages.home += 1),
                Form::Rows(pages) => pages.page(),
            };
            match page {
                Err(error) if is_passing(&error) && began.elapsed() <= PAGE_TIMEOUT => {
                    self.retries.add(1, error.to_string());
                }
                ended => return ended,
            }
            std::thread::sleep(wait);
            wait = (wait * 2).min(RETRY_MOST);
        }
    }
}

impl<'a> ValuePages<'a> {
    /// `clients` are the clients of all `nodes`, or of one of them.
    fn new(scan: Scan<'_>, nodes: &'a Nodes<'a>, clients: Vec<Box<dyn NodeClient>>) -> Self {
        let newest = if scan.newest { "&resolve=lww" } else { "" };
        let name = &scan.table.name;
        let typed_path = scan.table.typed.as_ref().map(|_| format!("/crdt/{}/{}", name.keyspace, name.table));
        let path = match &typed_path {
            Some(table) => format!("{table}?limit={PAGE_ENTRIES}&key-encoding=base64url&after="),
            None => format!("{}?limit={PAGE_ENTRIES}{newest}&after=", name.path()),
        };
        let (consistency, after) = (scan.consistency.to_string(), String::new());
        ValuePages { nodes, clients, home: 0, path, typed_path, consistency, after, more: true }
    }

    /// One attempt at the next page; None after the last one.
    fn page(&mut self) -> Result<Option<Vec<Entry>>, RequestError> {
        if !self.more {
            return Ok(None);
        }
        let index = if self.clients.len() > 1 { self.nodes.choose(self.home) } else { 0 };
        let client = &*self.clients[index];
        let path = format!("{}{}", self.path, self.after);
        let headers = [("Kula-Consistency", self.consistency.as_str())];
        let response = get(client, &path, &headers)?;
        let page = match &self.typed_path {
            Some(table) => crate::typed::entries(client, table, &headers, &response.body)?,
            None => entries(&response.body).map_err(|error| strange(client, error.to_string()))?,
        };
        self.go_on(&response);
        Ok(Some(page))
    }

    fn go_on(&mut self, response: &Response) {
        let next = response.header("Kula-Next").unwrap_or_default();
        self.more = response.header("Kula-More") == Some("true") && !next.is_empty();
        self.after = next.to_string();
    }
}

/// Whether the request may succeed a moment later, or at another node.
fn is_passing(error: &RequestError) -> bool {
    match error {
        RequestError::Problem(problem) => matches!(problem["status"].as_u64(), Some(408 | 429 | 500 | 502..=504 | 507)),
        RequestError::Unreachable { .. } => true,
        RequestError::Strange { .. } => false,
    }
}

fn entries(body: &[u8]) -> Result<Vec<Entry>, PageError> {
    body.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()).map(entry).collect()
}

fn entry(line: &[u8]) -> Result<Entry, PageError> {
    let line: Line<'_> = serde_json::from_slice(line)?;
    let key = match (line.key, line.key_base64url) {
        (Some(key), _) => key.0.into_owned().into_bytes(),
        (None, Some(key)) => URL_SAFE_NO_PAD.decode(key.0.as_bytes())?,
        (None, None) => return Err(PageError::NoKey),
    };
    let mut siblings = line.siblings;
    siblings.sort_by(|one, other| one.written.cmp(&other.written));
    let value = match siblings.pop() {
        Some(newest) => value_of(newest.value, newest.content_type, newest.expires)?,
        None => value_of(line.value, line.content_type, line.expires)?,
    };
    let others = siblings.into_iter().map(|other| value_of(other.value, other.content_type, other.expires));
    Ok(Entry { key, value, siblings: others.collect::<Result<_, _>>()?, more: line.more })
}

fn value_of(
    value: Option<Text<'_>>,
    content_type: Option<String>,
    expires: Option<String>,
) -> Result<Sibling, PageError> {
    let value = STANDARD.decode(value.ok_or(PageError::NoValue)?.0.as_bytes())?;
    let expires = expires.map(|text| date(&text).ok_or(PageError::NoDate)).transpose()?;
    Ok(Sibling { value, content_type: content_type.unwrap_or_default().into(), expires })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::Timestamp;

    #[test]
    fn a_page_is_read_as_it_is_documented() {
        let page = br#"{"key":"cart:42","context":"AQOx","value":"bWlsaw==","content_type":"text/plain","written":"2026-11-03T07:40:12.345678Z"}
{"key_base64url":"_wA","context":"AQOy","siblings":[{"value":"YQ==","content_type":"t","dot":"..","written":"2026-11-03T07:40:12.345678Z"},{"value":"Yg==","content_type":"t","dot":"..","written":"2026-11-03T07:40:12.345679Z"}],"more":3}
{"key":"e","value":"","content_type":"x","written":"..","expires":"1970-01-01T00:00:01.500000Z"}
"#;
        let one = |value: &[u8], content_type: &'static str, expires| Sibling {
            value: value.to_vec(),
            content_type: content_type.into(),
            expires,
        };
        let entry = |key: &[u8], value| Entry { key: key.to_vec(), value, siblings: Vec::new(), more: 0 };
        let expected = [
            entry(b"cart:42", one(b"milk", "text/plain", None)),
            Entry { siblings: vec![one(b"a", "t", None)], more: 3, ..entry(&[255, 0], one(b"b", "t", None)) },
            entry(b"e", one(b"", "x", Timestamp::from_micros(1_500_000).ok())),
        ];
        assert_eq!(entries(page).unwrap(), expected);
        assert!(entries(b"").unwrap().is_empty());
        for bad in [
            &b"{}"[..],
            b"{\"key\":\"a\"}",
            b"{\"key\":\"a\",\"value\":\"\",\"expires\":\"soon\"}",
            b"{\"key\":\"a\",\"value\":\"%\"}",
            b"x",
        ] {
            assert!(entries(bad).is_err());
        }
    }
}

//! Parses the responses of nodes: values, siblings, pages, problems.

use crate::{
    Context, Problem,
    http::Response,
    machine::{Address, Applied, Outcome},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::time::Duration;

/// The values of a key.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// Empty if the key has no value. More than one are siblings, written by programs that did not know of each other.
    pub values: Vec<Value>,
    /// Number of siblings that did not fit the answer. They are shown once those in `values` are merged.
    pub more: u64,
    /// The context for the write that follows.
    pub context: Context,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Value {
    #[serde(rename = "value", deserialize_with = "base64_bytes")]
    pub bytes: Bytes,
    #[serde(default)]
    pub content_type: String,
}

/// A key of a page, with its values.
#[derive(Clone, Debug)]
pub struct Entry {
    pub key: Bytes,
    pub read: Read,
}

#[derive(Debug)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// The value of `after` for the next page; None at the end of the table.
    pub next: Option<String>,
}

/// A response that does not come from a Kula node.
#[derive(Debug)]
pub struct ForeignResponse(pub String);

#[derive(Deserialize)]
struct Siblings {
    context: Context,
    siblings: Vec<Value>,
    #[serde(default)]
    more: u64,
}

/// One line of a page, with one value or several siblings.
#[derive(Deserialize)]
struct Line {
    #[serde(deserialize_with = "base64url_bytes")]
    key_base64url: Bytes,
    #[serde(default)]
    context: Context,
    #[serde(default, deserialize_with = "some_base64_bytes")]
    value: Option<Bytes>,
    #[serde(default)]
    content_type: String,
    #[serde(default)]
    siblings: Vec<Value>,
    #[serde(default)]
    more: u64,
}

/// The outcome of an attempt, from its response.
pub fn judge(response: &Response) -> Outcome {
    let problem = problem(response);
    let code = problem.as_ref().map_or("", |problem| &problem.code);
    let retry_after = retry_after(response);
    match (response.status, code) {
        // The node is starting, waits for a ring, is refused by its cluster, or is stopping.
        (503, "K0201" | "K0204" | "K0214" | "K0307") => Outcome::Away,
        // The copies are damaged, and other coordinators would ask the same owners.
        (503, "K0701") => Outcome::Answered,
        (408 | 429 | 500 | 502 | 503 | 504, _) => {
            Outcome::Refused { applied: problem.map_or(Applied::Unknown, |problem| problem.applied), retry_after }
        }
        _ => Outcome::Answered,
    }
}

pub fn problem(response: &Response) -> Option<Problem> {
    let problem: Problem = (response.status >= 400).then(|| serde_json::from_slice(&response.body).ok())??;
    Some(Problem { retry_after: retry_after(response), ..problem })
}

fn retry_after(response: &Response) -> Duration {
    Duration::from_secs(response.header("retry-after").parse().unwrap_or(0))
}

/// Parses the answer to a GET of a key. None for any problem except "no such key".
pub fn read(response: &Response, from: &Address) -> Result<Option<Read>, ForeignResponse> {
    let context = || Context::new(response.context(), from);
    if let Some(served) = &response.served {
        let values = served.values.iter().map(|value| Value {
            bytes: value.bytes.0.clone(),
            content_type: value.content_type.as_deref().unwrap_or("application/octet-stream").to_owned(),
        });
        return Ok(Some(Read { values: values.collect(), more: served.more, context: context() }));
    }
    match response.status {
        200 => {
            let content_type = response.header("content-type").to_string();
            let values = vec![Value { bytes: response.body.clone(), content_type }];
            Ok(Some(Read { values, more: 0, context: context() }))
        }
        300 => {
            let shown: Siblings = json(&response.body)?;
            let context = shown.context.answered_by(from);
            Ok(Some(Read { values: shown.siblings, more: shown.more, context }))
        }
        404 if problem(response).is_some_and(|problem| problem.code == "K0404") => {
            Ok(Some(Read { context: context(), ..Read::default() }))
        }
        _ => Ok(None),
    }
}

pub fn page(response: &Response) -> Result<Page, ForeignResponse> {
    let lines = response.body.split(|&byte| byte == b'\n').filter(|line| !line.is_empty());
    let entry = |line: &[u8]| {
        let line: Line = json(line)?;
        let Line { key_base64url, context, value, content_type, siblings, more } = line;
        let values = value.map_or(siblings, |bytes| vec![Value { bytes, content_type }]);
        Ok(Entry { key: key_base64url, read: Read { values, more, context } })
    };
    let entries = lines.map(entry).collect::<Result<Vec<_>, _>>()?;
    let next = match (response.header("kula-more"), response.header("kula-next")) {
        ("true", next) if !next.is_empty() => Some(next.to_string()),
        ("false", _) => None,
        _ => return Err(ForeignResponse("a page without Kula-More".into())),
    };
    Ok(Page { entries, next })
}

pub fn json<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, ForeignResponse> {
    serde_json::from_slice(text).map_err(|error| ForeignResponse(error.to_string()))
}

fn base64_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
    STANDARD.decode(&*text).map(Bytes::from).map_err(D::Error::custom)
}

fn some_base64_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Bytes>, D::Error> {
    base64_bytes(deserializer).map(Some)
}

fn base64url_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
    URL_SAFE_NO_PAD.decode(&*text).map(Bytes::from).map_err(D::Error::custom)
}

//! The records of a typed table. A record's value is JSON with one member, named by the type: `{"_key":"42","cart":{"milk":2}}`.

use crate::{
    Record, Sibling,
    format::ReadError,
    http::{NodeClient, RequestError, get, strange},
    pages::Entry,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kula_client::append_page;
use serde::Deserialize;
use serde_json::{Value, json};

/// A line of a listing, or the answer for one key.
#[derive(Deserialize)]
struct Page {
    key_base64url: Option<String>,
    #[serde(rename = "type")]
    kind: String,
    value: Value,
    next: Option<String>,
}

/// The keys of a listing in base64url. The rest of a large value is fetched from below `path`, the path of the table.
pub(crate) fn entries(
    client: &dyn NodeClient,
    path: &str,
    headers: &[(&str, &str)],
    listing: &[u8],
) -> Result<Vec<Entry>, RequestError> {
    let parse = |json: &[u8]| serde_json::from_slice::<Page>(json).map_err(|error| strange(client, error.to_string()));
    let mut entries = Vec::new();
    for line in listing.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()) {
        let Page { key_base64url, kind, mut value, mut next } = parse(line)?;
        let key = key_base64url.unwrap_or_default();
        while let Some(after) = next {
            let encoded = String::from_iter(form_urlencoded::byte_serialize(after.as_bytes()));
            let page = format!("{path}/{key}?key-encoding=base64url&limit=10000&after={encoded}");
            let page = parse(&get(client, &page, headers)?.body)?;
            next = page.next.filter(|next| *next > after);
            append_page(&mut value, page.value);
        }
        if value == json!([]) || value == json!({}) {
            continue;
        }
        let key = URL_SAFE_NO_PAD.decode(key).map_err(|error| strange(client, error.to_string()))?;
        let value = Sibling {
            value: json!({kind: value}).to_string().into(),
            content_type: "application/json".into(),
            expires: None,
        };
        entries.push(Entry { key, value, siblings: Vec::new(), more: 0 });
    }
    Ok(entries)
}

/// The value within a record of a table of this kind; None if the record has another form.
pub(crate) fn value_of(record: &[u8], kind: &str) -> Option<Value> {
    let mut members: serde_json::Map<String, Value> = serde_json::from_slice(record).ok()?;
    members.remove(kind).filter(|_| members.is_empty())
}

/// The record as an export writes it, so that the digests of a file and of its table compare.
pub(crate) fn normal(record: Record, kind: &str) -> Result<Record, ReadError> {
    let is_plain = record.siblings.is_empty() && record.expires.is_none();
    let Some(mut value) = value_of(&record.value, kind).filter(|_| is_plain) else {
        let what = format!("a record of this table has its key, and a member \"{kind}\" with the value");
        return Err(ReadError::Malformed { line: record.line, what });
    };
    sort_sets(&mut value);
    Ok(Record { value: json!({kind: value}).to_string().into(), ..record })
}

fn sort_sets(value: &mut Value) {
    match value {
        Value::Array(elements) => {
            elements.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
            elements.dedup();
        }
        Value::Object(members) => members.values_mut().for_each(sort_sets),
        _ => {}
    }
}

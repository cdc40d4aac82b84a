//! Pages of a table's keys in token order: one JSON object per line (NDJSON). The headers contain the start of the next
//! page.
//!
//! `Kula-Next` is encoded like the parameter `after`, so that a script can copy it into the next request. The page is
//! complete before its headers are sent, because they say how it ended.

use crate::{
    admission::{cost_of_values, end_turn},
    answer::{self, Participation, SiblingsJson},
    front::Front,
    problem::Problem,
    refusal::Refusal,
    request::Request,
    route::{KeyEncoding, KeyQuery, Parameter, TableName, parameter, parameters},
};
use actix_web::{
    HttpResponse,
    http::header::{CONTENT_TYPE, HeaderName, HeaderValue, LINK},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_kv::{Found, Scan, ScanAnswer, ScanEntry, Value};
use kula_resources::cost::RANGES;
use kula_types::PartitionKey;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;
use std::borrow::Cow;

const KULA_MORE: HeaderName = HeaderName::from_static("kula-more");
const KULA_NEXT: HeaderName = HeaderName::from_static("kula-next");
const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");
const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1_000;
const _: () = assert!(LIMIT_MAX as usize == kula_coordinator::limits::SCAN_ENTRIES_MAX);
/// All characters except the unreserved ones of RFC 3986 §2.3.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The query of a listing.
#[derive(Debug, PartialEq, Eq)]
pub struct ScanQuery {
    pub after: Option<PartitionKey>,
    pub limit: u32,
    /// The encoding of keys in query and page, and the choice of siblings.
    pub keys: KeyQuery,
}

impl ScanQuery {
    pub fn parse(query: &str) -> Result<Self, Refusal> {
        let (mut after, mut limit, mut keys) = (None, LIMIT_DEFAULT, KeyQuery::default());
        for Parameter { name, value } in parameters(query) {
            match name.as_ref() {
                // An empty `after` means the first page, so a script needs no special case for it.
                "after" => after = Some(value).filter(|value| !value.text().is_empty()),
                "limit" => limit = limit_of(&value.text())?,
                _ if keys.take(&name, &value)? => {}
                other => return Err(parameter(other, "a listing knows after, limit, key-encoding and resolve")),
            }
        }
        let after = after.map(|after| after.key(keys.encoding)).transpose()?;
        Ok(ScanQuery { after, limit, keys })
    }
}

fn limit_of(text: &str) -> Result<u32, Refusal> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse() {
        Ok(number @ 1..=LIMIT_MAX) if is_number => Ok(number),
        _ => Err(parameter("limit", "it is 1 to 1000")),
    }
}

pub(crate) async fn page(front: &Front, table: &TableName<'_>, request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Request { query, head, .. } = request;
    front.open()?;
    if head.if_match {
        return Err(Refusal::NotThereYet { what: "If-Match on a read" }.into());
    }
    let query = ScanQuery::parse(query)?;
    let deadline = front.clock().mono().after(front.read_timeout(head));
    let turn = request.admission(front, deadline).scan(&table.keyspace, &table.name).await?;
    let (reply, pending) = Reply::pair();
    front.keys.scan(Scan {
        keyspace: table.keyspace.to_string(),
        table: table.name.to_string(),
        after: query.after.clone(),
        limit: query.limit,
        resolve_lww: query.keys.resolve_lww,
        consistency: head.consistency,
        deadline,
        reply,
    });
    let cost = |page: &ScanAnswer| Some(RANGES + cost_of_values(page.entries.iter().map(|entry| &entry.found)));
    let page = end_turn(turn, front.await_answer(deadline, pending).await, cost)?;
    Ok(response(&page, &query))
}

fn response(page: &ScanAnswer, query: &ScanQuery) -> HttpResponse {
    let mut response =
        lines(page.entries.iter().map(|entry| Line::of(entry, query.keys.encoding)), page.next.as_ref(), query);
    let timing =
        Participation { acked: 0, rf: 0, hinted: 0, guests: 0, replicas: &[], timing: page.timing }.server_timing();
    if let Ok(timing) = HeaderValue::from_str(&timing) {
        response.headers_mut().insert(answer::SERVER_TIMING, timing);
    }
    response
}

/// A page of a listing. `next` is the last key that was read, unless the table ends here.
pub fn lines(
    lines: impl Iterator<Item = impl Serialize>,
    next: Option<&PartitionKey>,
    query: &ScanQuery,
) -> HttpResponse {
    let mut body = Vec::new();
    for line in lines {
        // Strings and numbers always have a JSON form, and a vector takes it.
        let written = serde_json::to_writer(&mut body, &line);
        debug_assert!(written.is_ok());
        body.push(b'\n');
    }
    let mut response = HttpResponse::Ok();
    response.insert_header((CONTENT_TYPE, NDJSON));
    let more = if next.is_some() { "true" } else { "false" };
    response.insert_header((KULA_MORE, HeaderValue::from_static(more)));
    if let Some(key) = next {
        let next = spell(key, query.keys.encoding);
        let link = link(&next, query.limit, query.keys);
        for (name, text) in [(LINK, link), (KULA_NEXT, next)] {
            if let Ok(value) = HeaderValue::from_maybe_shared(Bytes::from(text)) {
                response.insert_header((name, value));
            }
        }
    }
    response.body(body)
}

/// The next page as a link (RFC 8288), for HTTP libraries that follow links. They would encode `Kula-Next` a second
/// time.
fn link(next: &str, limit: u32, keys: KeyQuery) -> String {
    let encoding = match keys.encoding {
        KeyEncoding::Percent => "",
        KeyEncoding::Base64Url => "&key-encoding=base64url",
    };
    let resolve = if keys.resolve_lww { "&resolve=lww" } else { "" };
    format!("<?after={next}&limit={limit}{encoding}{resolve}>; rel=\"next\"")
}

/// A key, encoded for the parameter `after`.
fn spell(key: &PartitionKey, encoding: KeyEncoding) -> String {
    match encoding {
        KeyEncoding::Percent => percent_encode(key.as_bytes(), RESERVED).to_string(),
        KeyEncoding::Base64Url => URL_SAFE_NO_PAD.encode(key.as_bytes()),
    }
}

/// One key with its values.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    key: KeyJson<'a>,
    #[serde(flatten)]
    values: ValuesJson<'a>,
}

#[derive(Serialize)]
pub struct KeyJson<'a> {
    /// The key as text. Absent if the key is not text or if the client asked for base64url.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64url: Option<String>,
}

/// The values of a key, as a GET of the key shows them.
#[derive(Serialize)]
#[serde(untagged)]
enum ValuesJson<'a> {
    One {
        #[serde(skip_serializing_if = "Option::is_none")]
        context: Option<&'a str>,
        /// Base64.
        value: String,
        content_type: Cow<'a, str>,
        written: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        expires: Option<String>,
    },
    Siblings(SiblingsJson<'a>),
}

impl<'a> KeyJson<'a> {
    pub fn of(key: &'a PartitionKey, encoding: KeyEncoding) -> Self {
        let bytes = key.as_bytes();
        let key = match encoding {
            KeyEncoding::Percent => str::from_utf8(bytes).ok(),
            KeyEncoding::Base64Url => None,
        };
        KeyJson { key, key_base64url: key.is_none().then(|| URL_SAFE_NO_PAD.encode(bytes)) }
    }
}

impl<'a> Line<'a> {
    fn of(entry: &'a ScanEntry, encoding: KeyEncoding) -> Self {
        let context = entry.context.as_deref();
        let values = match &entry.found {
            Found::One(value) => one(context, value),
            Found::Siblings { siblings, more } => ValuesJson::Siblings(SiblingsJson::of(context, siblings, *more)),
            // A page has no entry without values.
            Found::Nothing => ValuesJson::Siblings(SiblingsJson::of(context, &[], 0)),
        };
        Line { key: KeyJson::of(&entry.key, encoding), values }
    }
}

fn one<'a>(context: Option<&'a str>, value: &'a Value) -> ValuesJson<'a> {
    ValuesJson::One {
        context,
        value: STANDARD.encode(&value.value),
        content_type: answer::content_type(value).into(),
        written: value.written.to_rfc3339(),
        expires: value.expires.map(kula_types::Timestamp::to_rfc3339),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::body::MessageBody;
    use kula_coordinator::Timing;
    use kula_kv::Sibling;
    use kula_types::{Actor, Dot, Timestamp, Token};

    fn value(text: &str) -> Value {
        let written = Timestamp::from_micros(1_700_000_000_123_456).unwrap();
        Value { value: Bytes::copy_from_slice(text.as_bytes()), content_type: None, written, expires: None }
    }

    fn entry(key: &[u8], found: Found, context: Option<&str>) -> ScanEntry {
        ScanEntry { key: PartitionKey::copy_from(key), token: Token(1), found, context: context.map(str::to_string) }
    }

    fn show(page: &ScanAnswer, encoding: KeyEncoding) -> String {
        let response =
            response(page, &ScanQuery { after: None, limit: 100, keys: KeyQuery { encoding, resolve_lww: false } });
        let headers = response.headers().iter();
        let mut lines: Vec<_> = headers.map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())).collect();
        lines.sort();
        let out = lines.concat();
        let body = response.into_body().try_into_bytes().unwrap();
        out + std::str::from_utf8(&body).unwrap()
    }

    #[test]
    fn a_page_is_a_line_a_key_and_says_where_to_go_on() {
        let sibling = |seq, text| Sibling { value: value(text), dot: Dot::new(Actor(0xab), 0, seq).unwrap() };
        let both = Found::Siblings { siblings: vec![sibling(1, "milk"), sibling(2, "eggs")], more: 3 };
        let mut page = ScanAnswer {
            entries: vec![
                entry("cart:42 \"é\"\n".as_bytes(), Found::One(value("milk")), Some("AQOx")),
                entry(b"\xff\0", Found::One(value("")), None),
                entry(b"k", both, Some("AQOy")),
            ],
            next: Some(PartitionKey::copy_from("a/b &é\u{0}".as_bytes())),
            timing: Timing::default(),
        };
        let percent = show(&page, KeyEncoding::Percent);
        let base64 = show(&page, KeyEncoding::Base64Url);
        page = ScanAnswer { entries: Vec::new(), next: None, ..page };
        let end = show(&page, KeyEncoding::Percent);
        insta::assert_snapshot!([percent, base64, end].join("\n"));
    }

    #[test]
    fn a_query_is_read_strictly() {
        let good = |query: &str| ScanQuery::parse(query).unwrap();
        let key = |bytes: &[u8]| Some(PartitionKey::copy_from(bytes));
        let first = good("");
        assert_eq!((first.after, first.limit, first.keys), (None, 100, KeyQuery::default()));
        assert_eq!(good("after=&limit=1000").after, None);
        assert_eq!(good("limit=1&after=a%2Fb%00%ff%2B").after, key(b"a/b\0\xff+"));
        // As every HTTP library writes a space.
        assert_eq!(good("after=user+5").after, key(b"user 5"));
        assert_eq!(good("%61fter=user%205&limit=%31").after, key(b"user 5"));
        // The order of the parameters does not matter.
        assert_eq!(good("after=AAEC_w&key-encoding=base64url&resolve=lww").after, key(&[0, 1, 2, 255]));
        for bad in [
            "limit=0",
            "limit=1001",
            "limit=",
            "limit=+5",
            "limit=1.0",
            "limit=99999999999",
            "after=%4",
            "before=a",
            "key-encoding=hex",
            "resolve=newest",
            "after=a=&key-encoding=base64url",
        ] {
            assert!(ScanQuery::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn where_to_go_on_is_read_as_it_was_spelled() {
        let all: Vec<u8> = (0..=255).collect();
        let all = PartitionKey::copy_from(&all);
        for (encoding, name) in [(KeyEncoding::Percent, "percent"), (KeyEncoding::Base64Url, "base64url")] {
            let next = spell(&all, encoding);
            let query = format!("after={next}&key-encoding={name}");
            assert_eq!(ScanQuery::parse(&query).unwrap().after.as_ref(), Some(&all));
            let keys = KeyQuery { encoding, resolve_lww: true };
            let link = link(&next, 7, keys);
            let query = link.strip_prefix("<?").and_then(|rest| rest.strip_suffix(">; rel=\"next\"")).unwrap();
            assert_eq!(ScanQuery::parse(query), Ok(ScanQuery { after: Some(all.clone()), limit: 7, keys }));
        }
    }
}

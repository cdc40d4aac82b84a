//! The HTTP response to a request for a key: status, headers, body, exactly as `docs/reference/http.md` says.

use crate::problem::KULA_CONTEXT;
use actix_web::{
    HttpResponse, HttpResponseBuilder,
    http::{
        StatusCode,
        header::{
            CONTENT_SECURITY_POLICY, CONTENT_TYPE, ContentType, ETAG, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
        },
    },
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kula_coordinator::{ReplicaOutcome, ReplicaReport, Timing};
use kula_kv::{HistoryAnswer, ReadAnswer, SerialAnswer, Sibling, Value, WriteAnswer};
use kula_types::{Dot, Timestamp, span};
use serde::Serialize;
use std::{fmt::Write, time::Duration};

const KULA_REPLICAS: HeaderName = HeaderName::from_static("kula-replicas");
const KULA_ACKED_BY: HeaderName = HeaderName::from_static("kula-acked-by");
pub const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");
const OCTETS: HeaderValue = HeaderValue::from_static("application/octet-stream");
const SIBLINGS_JSON: HeaderValue = HeaderValue::from_static("application/vnd.kula.siblings+json");

/// The owners' part in an answer: how many served the request, which ones, and how long each took.
pub struct Participation<'a> {
    pub acked: u32,
    pub rf: u32,
    pub hinted: u32,
    pub guests: u32,
    pub replicas: &'a [ReplicaReport],
    pub timing: Timing,
}

impl<'a> Participation<'a> {
    pub fn of_read(answer: &'a ReadAnswer) -> Self {
        Participation {
            acked: answer.acked,
            rf: answer.rf,
            hinted: 0,
            guests: answer.guests,
            replicas: &answer.replicas,
            timing: answer.timing,
        }
    }

    pub fn of_history(answer: &'a HistoryAnswer) -> Self {
        let HistoryAnswer { acked, rf, guests, ref replicas, timing, .. } = *answer;
        Participation { acked, rf, hinted: 0, guests, replicas, timing }
    }

    pub fn of_write(answer: &'a WriteAnswer) -> Self {
        let WriteAnswer { acked, rf, hinted, guests, ref replicas, timing, .. } = *answer;
        Participation { acked, rf, hinted, guests, replicas, timing }
    }

    /// `2/3`, `2/3; hinted=1` or `1/3; guests=1`.
    pub fn replicas(&self) -> String {
        let mut text = String::with_capacity(16);
        number(&mut text, u64::from(self.acked));
        text.push('/');
        number(&mut text, u64::from(self.rf));
        for (count, name) in [(self.hinted, "; hinted="), (self.guests, "; guests=")] {
            if count > 0 {
                text.push_str(name);
                number(&mut text, u64::from(count));
            }
        }
        text
    }

    /// Names of the owners that served the request, separated by commas.
    pub fn acked_by(&self) -> String {
        let mut names = String::with_capacity(16);
        for report in self.replicas.iter().filter(|report| is_ack(&report.outcome)) {
            if !names.is_empty() {
                names.push(',');
            }
            names.push_str(&report.name);
        }
        names
    }

    /// `queue;dur=0.012, replicas;dur=0.801, total;dur=0.822, n1;dur=0.801;desc="applied"` in milliseconds.
    pub fn server_timing(&self) -> String {
        let mut text = String::with_capacity(64 * (1 + self.replicas.len()));
        for (name, span) in
            [("queue", self.timing.queue), ("replicas", self.timing.replicas), ("total", self.timing.total)]
        {
            entry(&mut text, name, span);
        }
        for report in self.replicas {
            // The name of a metric must be a token (RFC 9110 §5.6.2), which a node's name need not be.
            let is_token = !report.name.is_empty()
                && report.name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
            entry(&mut text, if is_token { &report.name } else { "replica" }, report.wait);
            text.push_str(";desc=\"");
            text.push_str(report.outcome.words());
            if let Some(digest) = &report.digest {
                text.push(' ');
                hex_64(&mut text, (digest.0 >> 64) as u64);
            }
            text.push_str(if report.repaired { " repaired\"" } else { "\"" });
        }
        text
    }

    /// The headers. One whose text is no valid header value, such as a node's name with a line break, is left out:
    /// these headers only inform.
    pub fn headers(&self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        let texts =
            [(KULA_REPLICAS, self.replicas()), (KULA_ACKED_BY, self.acked_by()), (SERVER_TIMING, self.server_timing())];
        texts.into_iter().filter(|(_, text)| !text.is_empty()).filter_map(|(name, text)| Some((name, header(text)?)))
    }
}

/// `Server-Timing`, with a span for each round trip of a decision.
pub fn timing_with_phases(answer: &SerialAnswer) -> Option<(HeaderName, HeaderValue)> {
    let mut text = Participation::of_read(&answer.read).server_timing();
    answer.phases.iter().for_each(|phase| entry(&mut text, phase.name, phase.took));
    Some((SERVER_TIMING, header(text)?))
}

pub fn value_json(value: &Value) -> serde_json::Value {
    serde_json::json!({ "value": STANDARD.encode(&value.value), "content_type": content_type(value) })
}

const fn is_ack(outcome: &ReplicaOutcome) -> bool {
    matches!(outcome, ReplicaOutcome::Applied | ReplicaOutcome::Data | ReplicaOutcome::Digest)
}

fn header(text: String) -> Option<HeaderValue> {
    HeaderValue::from_maybe_shared(Bytes::from(text)).ok()
}

fn entry(text: &mut String, name: &str, span: Duration) {
    if !text.is_empty() {
        text.push_str(", ");
    }
    text.push_str(name);
    text.push_str(";dur=");
    let micros = span::micros(span);
    number(text, micros / 1_000);
    text.push('.');
    let rest = micros % 1_000;
    for digit in [rest / 100, rest / 10 % 10, rest % 10] {
        number(text, digit);
    }
}

/// Appends decimal digits. A response has about 25 numbers, nearly all of one digit, for which `write!` is slow.
fn number(text: &mut String, number: u64) {
    if let Ok(digit @ 0..10) = u8::try_from(number) {
        return text.push(char::from(b'0' + digit));
    }
    let written = write!(text, "{number}");
    debug_assert!(written.is_ok());
}

fn hex_64(text: &mut String, number: u64) {
    let written = write!(text, "{number:016x}");
    debug_assert!(written.is_ok());
}

pub fn json(value: &impl Serialize) -> HttpResponse {
    HttpResponse::Ok().content_type(ContentType::json()).body(serde_json::to_vec(value).unwrap_or_default())
}

pub fn text(text: &'static str) -> HttpResponse {
    HttpResponse::Ok().content_type(ContentType::plaintext()).body(text)
}

/// 204, or 202 while no owner has the write.
pub fn written(answer: &WriteAnswer) -> HttpResponse {
    let mut response = HttpResponse::build(written_status(answer));
    for pair in Participation::of_write(answer).headers() {
        response.insert_header(pair);
    }
    context(&mut response, answer.context.as_deref());
    response.finish()
}

pub fn written_status(answer: &WriteAnswer) -> StatusCode {
    if answer.acked == 0 && answer.hinted + answer.guests > 0 { StatusCode::ACCEPTED } else { StatusCode::NO_CONTENT }
}

/// The parts of a response to a GET beside its body.
pub struct GetResponse<'a> {
    pub context: Option<&'a str>,
    pub etag: Option<&'a str>,
    pub participation: Option<Participation<'a>>,
}

impl GetResponse<'_> {
    pub fn start(&self, status: StatusCode) -> HttpResponseBuilder {
        let mut response = HttpResponse::build(status);
        if let Some(participation) = &self.participation {
            for pair in participation.headers() {
                response.insert_header(pair);
            }
        }
        context(&mut response, self.context);
        if let Some(etag) = self.etag.and_then(|etag| header(quoted(etag))) {
            response.insert_header((ETAG, etag));
        }
        response
    }

    pub fn one(&self, value: Value) -> HttpResponse {
        let mut response = self.start(StatusCode::OK);
        let content_type = value.content_type.and_then(header);
        response.insert_header((CONTENT_TYPE, content_type.unwrap_or(OCTETS)));
        // The client that stored the value chose its type, so a browser must not run it as a page of this node.
        response.insert_header((X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")));
        response.insert_header((CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox")));
        response.body(value.value)
    }

    pub fn siblings(&self, siblings: &[Sibling], more: u64) -> HttpResponse {
        let mut response = self.start(StatusCode::MULTIPLE_CHOICES);
        response.insert_header((CONTENT_TYPE, SIBLINGS_JSON));
        response.body(serde_json::to_vec(&SiblingsJson::of(self.context, siblings, more)).unwrap_or_default())
    }

    pub fn not_modified(&self) -> HttpResponse {
        self.start(StatusCode::NOT_MODIFIED).finish()
    }
}

fn context(response: &mut HttpResponseBuilder, context: Option<&str>) {
    if let Some(value) = context.and_then(|text| HeaderValue::from_str(text).ok()) {
        response.insert_header((KULA_CONTEXT, value));
    }
}

fn quoted(etag: &str) -> String {
    let mut text = String::with_capacity(etag.len() + 2);
    text.push('"');
    text.push_str(etag);
    text.push('"');
    text
}

/// Whether `If-None-Match` names this state. Weak and strong are the same here (RFC 9110 §13.1.2).
pub fn matches(if_none_match: &str, etag: &str) -> bool {
    if_none_match.split(',').map(str::trim).any(|wanted| {
        let strong = wanted.strip_prefix("W/").unwrap_or(wanted);
        wanted == "*" || strong.strip_prefix('"').and_then(|text| text.strip_suffix('"')) == Some(etag)
    })
}

/// `application/vnd.kula.siblings+json`.
#[derive(Serialize)]
pub struct SiblingsJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<&'a str>,
    siblings: Vec<SiblingJson<'a>>,
    /// Number of siblings that are not shown.
    more: u64,
}

#[derive(Serialize)]
pub struct SiblingJson<'a> {
    value: String,
    content_type: &'a str,
    dot: String,
    written: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
}

impl<'a> SiblingsJson<'a> {
    pub fn of(context: Option<&'a str>, siblings: &'a [Sibling], more: u64) -> Self {
        let json = |sibling: &'a Sibling| SiblingJson::of(&sibling.value, sibling.dot);
        SiblingsJson { context, siblings: siblings.iter().map(json).collect(), more }
    }
}

impl<'a> SiblingJson<'a> {
    pub fn of(value: &'a Value, of: Dot) -> Self {
        SiblingJson {
            value: STANDARD.encode(&value.value),
            content_type: content_type(value),
            dot: dot(of),
            written: value.written.to_rfc3339(),
            expires: value.expires.map(Timestamp::to_rfc3339),
        }
    }
}

pub fn content_type(value: &Value) -> &str {
    value.content_type.as_deref().unwrap_or("application/octet-stream")
}

/// `actor:seq`, the actor in hexadecimal digits; `actor:seq:epoch` if the epoch is not 0.
fn dot(dot: Dot) -> String {
    match dot.epoch() {
        0 => format!("{:016x}:{}", dot.actor().0, dot.seq()),
        epoch => format!("{:016x}:{}:{epoch}", dot.actor().0, dot.seq()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Actor, NodeId};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn value(text: &str, micros: i64) -> Value {
        Value { value: Bytes::copy_from_slice(text.as_bytes()), content_type: None, written: at(micros), expires: None }
    }

    #[test]
    fn siblings_are_json_as_documented() {
        let sibling = |seq, text| Sibling {
            value: value(text, 1_700_000_000_123_456),
            dot: Dot::new(Actor(0xab), 0, seq).unwrap(),
        };
        let mut expiring = sibling(2, "eggs");
        expiring.value.content_type = Some("text/plain".into());
        expiring.value.expires = Some(at(i64::MAX));
        let siblings = [sibling(1, "milk"), expiring];
        insta::assert_snapshot!(serde_json::to_string_pretty(&SiblingsJson::of(Some("AQOx"), &siblings, 3)).unwrap());
    }

    #[test]
    fn the_part_of_each_replica_is_told() {
        let node: NodeId = serde_json::from_str("\"6f1d1f2e-0000-4000-8000-000000000001\"").unwrap();
        let report = |name: &str, outcome, repaired| ReplicaReport {
            node,
            name: name.into(),
            outcome,
            wait: Duration::from_micros(801),
            digest: None,
            repaired,
        };
        let replicas = [report("n1", ReplicaOutcome::Data, true), report("a \"b\"", ReplicaOutcome::Waiting, false)];
        let timing = Timing {
            queue: Duration::from_micros(12),
            replicas: Duration::from_millis(1),
            total: Duration::from_micros(1_022),
        };
        let part = Participation { acked: 1, rf: 2, hinted: 1, guests: 2, replicas: &replicas, timing };
        assert_eq!(part.replicas(), "1/2; hinted=1; guests=2");
        assert_eq!(part.acked_by(), "n1");
        insta::assert_snapshot!(part.server_timing());
    }

    #[test]
    fn if_none_match_is_a_list() {
        for yes in ["\"abc\"", "W/\"abc\"", "\"x\", \"abc\"", "*"] {
            assert!(matches(yes, "abc"), "{yes}");
        }
        for no in ["", "abc", "\"ab\"", "\"x\",\"y\"", "\""] {
            assert!(!matches(no, "abc"), "{no}");
        }
    }
}

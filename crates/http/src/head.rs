//! Parses the headers of a request, strictly and in one pass. An unknown `Kula-` header is refused, never ignored.

use crate::{
    conditional::Preconditions,
    limits,
    origin::{self, Sender},
    refusal::Refusal,
};
use actix_web::{
    HttpRequest,
    http::header::{HeaderMap, HeaderValue},
};
use bytes::Bytes;
use kula_kv::Serial;
use kula_types::{
    Consistency, Timestamp,
    limits::{CONTENT_TYPE_BYTES_MAX, DEADLINE_MS_MAX, IDEMPOTENCY_KEY_BYTES_MAX},
};
use std::{str, time::Duration};

/// The options that a request's headers contain.
#[derive(Debug, PartialEq, Eq)]
pub struct Head<'a> {
    pub consistency: Consistency,
    /// Set for the levels `serial` and `local_serial`; `consistency` is then their quorum.
    pub serial: Option<Serial>,
    /// Deadline of the request, counted from the arrival of its body, if the client gives one.
    pub timeout: Option<Duration>,
    /// Deadline of a change of the schema. The default is longer, because the change waits for all live nodes.
    pub change_timeout: Duration,
    pub context: Option<&'a str>,
    pub ttl: Option<Duration>,
    pub timestamp: Option<Timestamp>,
    pub idempotency_key: Option<&'a [u8]>,
    pub content_type: Option<&'a str>,
    /// The length of the body, as announced.
    pub content_length: Option<u64>,
    /// Whether the body has a `Content-Encoding`, such as a compression.
    pub encoded: bool,
    /// The content codings that the client reads. Only the files of the operations page are compressed.
    pub accept_encoding: Option<&'a str>,
    pub if_match: bool,
    /// Set if the request has `If-Match` or `If-None-Match`. Only a write is refused for their form.
    pub preconditions: Option<Box<Result<Preconditions, Refusal>>>,
    pub if_none_match: Option<&'a str>,
    /// The trace id of a valid `traceparent`: 32 hexadecimal digits.
    pub trace: Option<&'a str>,
    /// The last event that the client has seen of a stream.
    pub last_event_id: Option<&'a str>,
    pub sender: Sender<'a>,
}

impl<'a> Head<'a> {
    pub fn parse(request: &'a HttpRequest) -> Result<Self, Refusal> {
        Head::of(request.headers(), request.uri().path().len() + request.uri().query().map_or(0, str::len))
    }

    pub fn of(headers: &'a HeaderMap, line_bytes: usize) -> Result<Self, Refusal> {
        let mut level = None;
        let mut head = Head {
            consistency: Consistency::Quorum,
            timeout: None,
            change_timeout: limits::CHANGE_TIMEOUT,
            context: None,
            ttl: None,
            timestamp: None,
            idempotency_key: None,
            content_type: None,
            content_length: None,
            encoded: false,
            accept_encoding: None,
            if_match: false,
            serial: None,
            preconditions: None,
            if_none_match: None,
            trace: None,
            last_event_id: None,
            sender: Sender::default(),
        };
        // Approximate bytes of method, version and line ends.
        let mut bytes = line_bytes + 24;
        for (name, value) in headers {
            let name = name.as_str();
            bytes += name.len() + value.len() + 4;
            match name {
                "kula-consistency" => once("Kula-Consistency", &mut level, || consistency(value))?,
                "kula-deadline-ms" => once("Kula-Deadline-Ms", &mut head.timeout, || timeout(number(value)))?,
                "kula-context" => once("Kula-Context", &mut head.context, || context(value))?,
                "kula-ttl" => once("Kula-TTL", &mut head.ttl, || ttl(number(value)))?,
                "kula-timestamp" => once("Kula-Timestamp", &mut head.timestamp, || timestamp(signed(value)))?,
                "idempotency-key" => {
                    once("Idempotency-Key", &mut head.idempotency_key, || idempotency_key(value.as_bytes()))?
                }
                "content-type" => once("Content-Type", &mut head.content_type, || content_type(value.as_bytes()))?,
                "content-length" => head.content_length = value.to_str().ok().and_then(|text| text.parse().ok()),
                "content-encoding" => head.encoded |= !value.as_bytes().eq_ignore_ascii_case(b"identity"),
                "accept-encoding" => head.accept_encoding = value.to_str().ok(),
                "if-match" => head.if_match = true,
                // Several lines would form one list (RFC 9110 §5.3). That is rare here, so only the last line counts.
                "if-none-match" => head.if_none_match = Some(value.to_str().unwrap_or("")),
                "traceparent" => head.trace = trace(value),
                "last-event-id" => head.last_event_id = value.to_str().ok(),
                "host" => head.sender.host = Some(foreign(value)),
                "origin" => head.sender.origin = Some(foreign(value)),
                "sec-fetch-site" => head.sender.site = Some(foreign(value)),
                "sec-fetch-mode" => head.sender.mode = Some(foreign(value)),
                "sec-fetch-dest" => head.sender.destination = Some(foreign(value)),
                _ if name.starts_with("kula-") => {
                    return Err(Refusal::HeaderUnknown { name: name.chars().take(64).collect() });
                }
                _ => {}
            }
        }
        if bytes > limits::HEAD_BYTES_MAX {
            return Err(Refusal::HeadTooLarge { bytes });
        }
        (head.consistency, head.serial) = level.unwrap_or((head.consistency, None));
        head.preconditions =
            (head.if_match || head.if_none_match.is_some()).then(|| Box::new(Preconditions::of(headers)));
        head.change_timeout = head.timeout.unwrap_or(head.change_timeout);
        Ok(head)
    }

    /// Refuses a serial level, which the request could not keep.
    pub fn check_not_serial(&self) -> Result<(), Refusal> {
        if self.serial.is_some() { Err(Refusal::SerialLevel) } else { Ok(()) }
    }

    /// Refuses a body whose type is not JSON.
    pub fn check_json(&self) -> Result<(), Refusal> {
        if self.encoded {
            return Err(Refusal::BodyEncoded);
        }
        match self.content_type {
            Some(content_type) if !origin::is_json(content_type) => {
                Err(Refusal::ContentType { content_type: content_type.chars().take(64).collect() })
            }
            _ => Ok(()),
        }
    }
}

fn once<T>(name: &'static str, slot: &mut Option<T>, read: impl FnOnce() -> Result<T, Refusal>) -> Result<(), Refusal> {
    if slot.is_some() {
        return Err(Refusal::HeaderTwice { name });
    }
    *slot = Some(read()?);
    Ok(())
}

fn consistency(value: &HeaderValue) -> Result<(Consistency, Option<Serial>), Refusal> {
    let text = String::from_utf8_lossy(value.as_bytes());
    let levels = [("serial", Serial::Global), ("local_serial", Serial::Local)];
    match levels.into_iter().find(|(name, _)| text.trim().eq_ignore_ascii_case(name)) {
        Some((_, serial)) => Ok((serial.quorum(), Some(serial))),
        None => Ok((text.parse()?, None)),
    }
}

/// Checks a deadline. `None` stands for a text that is no number, also in `ttl` and `timestamp`.
pub fn timeout(millis: Option<u64>) -> Result<Duration, Refusal> {
    match millis {
        Some(millis @ 1..=DEADLINE_MS_MAX) => Ok(Duration::from_millis(millis)),
        _ => Err(Refusal::Header { name: "Kula-Deadline-Ms", accepts: "whole milliseconds, 1 to 60000" }),
    }
}

/// Checks a time to live.
pub fn ttl(seconds: Option<u64>) -> Result<Duration, Refusal> {
    match seconds {
        Some(seconds @ 1..=limits::TTL_SECONDS_MAX) => Ok(Duration::from_secs(seconds)),
        _ => Err(Refusal::Header { name: "Kula-TTL", accepts: "whole seconds, 1 to 630720000" }),
    }
}

/// Checks a client's own date of a write.
pub fn timestamp(micros: Option<i64>) -> Result<Timestamp, Refusal> {
    micros.and_then(|micros| Timestamp::from_micros(micros).ok()).ok_or(Refusal::Header {
        name: "Kula-Timestamp",
        accepts: "microseconds since 1970, a signed whole number of 64 bits",
    })
}

fn context(value: &HeaderValue) -> Result<&str, Refusal> {
    let accepts = "the text of an earlier answer, unchanged";
    value.to_str().map(str::trim).map_err(|_| Refusal::Header { name: "Kula-Context", accepts })
}

/// Checks the length of an idempotency key.
pub fn idempotency_key(value: &[u8]) -> Result<&[u8], Refusal> {
    match value {
        key if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) => Ok(key),
        _ => Err(Refusal::Header { name: "Idempotency-Key", accepts: "1 to 256 bytes" }),
    }
}

/// Checks that a content type is short, and that a header can carry it.
pub fn content_type(value: &[u8]) -> Result<&str, Refusal> {
    let is_visible = value.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
    match str::from_utf8(value) {
        Ok(text) if is_visible && text.len() <= CONTENT_TYPE_BYTES_MAX => Ok(text),
        _ => Err(Refusal::Header { name: "Content-Type", accepts: "at most 255 visible ASCII characters" }),
    }
}

/// A header's text, or `?` if it is not text. No host has that name.
fn foreign(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or("?")
}

fn signed(value: &HeaderValue) -> Option<i64> {
    value.to_str().ok()?.trim().parse().ok()
}

fn number(value: &HeaderValue) -> Option<u64> {
    let text = value.to_str().ok()?.trim();
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// The trace id of a W3C `traceparent`. An invalid one is ignored, as the standard requires.
fn trace(value: &HeaderValue) -> Option<&str> {
    let mut parts = value.to_str().ok()?.split('-');
    let (version, trace) = (parts.next()?, parts.next()?);
    let hex = |text: &str| text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let good = version.len() == 2 && hex(version) && version != "ff" && trace.len() == 32 && hex(trace);
    (good && trace.bytes().any(|byte| byte != b'0')).then_some(trace)
}

/// Owned, for a request that outlives its head.
pub fn owned(key: Option<&[u8]>) -> Option<Bytes> {
    key.map(Bytes::copy_from_slice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderName;

    fn map(lines: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(HeaderName::try_from(*name).unwrap(), HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn every_header_is_understood() {
        let headers = map(&[
            ("kula-consistency", "Local_Quorum"),
            ("kula-deadline-ms", "250"),
            ("kula-context", "AQOx"),
            ("kula-ttl", "60"),
            ("kula-timestamp", "-5"),
            ("idempotency-key", "order 7"),
            ("content-type", "text/plain"),
            ("content-length", "12"),
            ("if-none-match", "\"abc\""),
            ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
            ("host", "n1:7080"),
            ("origin", "null"),
        ]);
        let expected = Head {
            last_event_id: None,
            consistency: Consistency::LocalQuorum,
            timeout: Some(Duration::from_millis(250)),
            change_timeout: Duration::from_millis(250),
            context: Some("AQOx"),
            ttl: Some(Duration::from_secs(60)),
            timestamp: Timestamp::from_micros(-5).ok(),
            idempotency_key: Some(b"order 7"),
            content_type: Some("text/plain"),
            content_length: Some(12),
            encoded: false,
            accept_encoding: None,
            if_match: false,
            serial: None,
            preconditions: Some(Box::new(Preconditions::of(&headers))),
            if_none_match: Some("\"abc\""),
            trace: Some("0af7651916cd43dd8448eb211c80319c"),
            sender: Sender { host: Some("n1:7080"), origin: Some("null"), ..Sender::default() },
        };
        assert_eq!(Head::of(&headers, 10), Ok(expected));
    }

    #[test]
    fn without_headers_a_request_is_a_quorum_and_names_no_time() {
        let headers = map(&[("accept", "*/*")]);
        let head = Head::of(&headers, 10).unwrap();
        assert_eq!((head.consistency, head.timeout), (Consistency::Quorum, None));
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        let long = "x".repeat(257);
        let refused = [
            ("kula-consistency", "most"),
            ("kula-consistency", "0"),
            ("kula-deadline-ms", "0"),
            ("kula-deadline-ms", "60001"),
            ("kula-deadline-ms", "+5"),
            ("kula-ttl", "0"),
            ("kula-ttl", "1.5"),
            ("kula-ttl", "99999999999999999999999"),
            ("kula-timestamp", "yesterday"),
            ("kula-timestamp", "-9223372036854775808"),
            ("kula-context", "\u{e9}"),
            ("idempotency-key", ""),
            ("idempotency-key", &long),
            ("content-type", &long),
            ("kula-consistancy", "one"),
        ]
        .map(|(name, value)| format!("{name}: {value:.20}\n    {}", Head::of(&map(&[(name, value)]), 0).unwrap_err()));
        insta::assert_snapshot!(refused.join("\n"));
        let twice = map(&[("kula-ttl", "1"), ("kula-ttl", "1")]);
        assert_eq!(Head::of(&twice, 0), Err(Refusal::HeaderTwice { name: "Kula-TTL" }));
        let wide = map(&[("cookie", &"x".repeat(33 << 10))]);
        assert!(matches!(Head::of(&wide, 0), Err(Refusal::HeadTooLarge { .. })));
    }

    #[test]
    fn a_broken_traceparent_is_ignored() {
        for bad in [
            "",
            "00",
            "00-zz",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "ff-0af7651916cd43dd8448eb211c80319c-b-01",
        ] {
            assert_eq!(Head::of(&map(&[("traceparent", bad)]), 0).unwrap().trace, None, "{bad}");
        }
    }
}

//! Requests and answers of HTTP/1.1, written by hand: the generator shares the machine with the nodes.

use super::{
    connection::{Request, Target, key_text},
    pipeline::Answer,
};
use crate::{
    cli::Global,
    client::{Client, Failure},
    commands::admin::split,
};
use anyhow::{Context, bail};
use std::io::Write;

/// The parts of a request's head that a connection repeats.
pub struct Form {
    path: String,
    headers: String,
}

impl Form {
    pub fn new(Target { keyspace, table, consistency, credentials, .. }: &Target, node: &str) -> Form {
        let login: String =
            credentials.login.iter().map(|login| format!("Authorization: {}\r\n", login.basic())).collect();
        let headers = format!("Host: {node}\r\n{login}Kula-Consistency: {consistency}\r\n");
        Form { path: format!("/kv/{keyspace}/{table}/"), headers }
    }

    pub fn write(&self, request: &Request, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let (method, key, body) = match request {
            Request::Put { key, value } => ("PUT", key, &value[..]),
            Request::Get { key } => ("GET", key, &[][..]),
            Request::Scan { .. } | Request::Conditional { .. } | Request::Serial { .. } => {
                bail!("only cql has this operation")
            }
        };
        let Form { path, headers } = self;
        write!(out, "{method} {path}{} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n", key_text(*key), body.len())?;
        out.extend_from_slice(body);
        Ok(())
    }
}

pub fn read_http(input: &[u8]) -> anyhow::Result<Option<Answer>> {
    let Some(Head { status, answer_bytes: bytes }) = Head::parse(input)? else { return Ok(None) };
    let outcome = |answer| if (200..300).contains(&status) { Ok(()) } else { Err(refusal(status, answer)) };
    Ok(input.get(..bytes).map(|answer| Answer { bytes, outcome: outcome(answer) }))
}

/// The head of an HTTP answer.
struct Head {
    status: u16,
    /// Head and body together.
    answer_bytes: usize,
}

impl Head {
    /// The head at the start of `buffer`; `None` until all of it is there.
    fn parse(buffer: &[u8]) -> anyhow::Result<Option<Head>> {
        let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(None) };
        let text = std::str::from_utf8(&buffer[..end]).context("a head that is not text")?;
        let status = text.split(' ').nth(1).context("an answer without status")?.parse()?;
        let length = text.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>())
        });
        let body_bytes = length.transpose()?.unwrap_or(0);
        Ok(Some(Head { status, answer_bytes: body_bytes.saturating_add(end + 4) }))
    }
}

/// `503 K0301`: the status, and the code of the problem in the body.
fn refusal(status: u16, answer: &[u8]) -> String {
    let text = String::from_utf8_lossy(answer);
    let code = text.split_once("\"code\":\"").and_then(|(_, rest)| rest.split('"').next());
    code.map_or_else(|| status.to_string(), |code| format!("{status} {code}"))
}

/// Creates the bench's table unless it is there.
pub fn make_table(at: &str, name: &str, global: &Global) -> Result<(), Failure> {
    let client = Client::new(&Global { at: at.to_string(), ..global.clone() })?;
    let (keyspace, table) = split(name)?;
    if name == "kv.default" {
        return Ok(());
    }
    for (path, body) in [
        ("/v1/keyspaces".to_string(), format!("{{\"name\":\"{keyspace}\"}}")),
        (format!("/v1/keyspaces/{keyspace}/tables"), format!("{{\"name\":\"{table}\",\"kind\":\"lww\"}}")),
    ] {
        let answer = client.ask("POST", &path, &[("Content-Type", "application/json")], body.as_bytes())?;
        if answer.status >= 300 && answer.status != 409 {
            return Err(client.problem(&answer));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_status_and_code() {
        assert_eq!(refusal(503, b"HTTP/1.1 503 ..\r\n\r\n{\"status\":503,\"code\":\"K0301\",\"need\":2}"), "503 K0301");
        assert_eq!(refusal(400, b"HTTP/1.1 400 Bad Request\r\n\r\n"), "400");
    }

    #[test]
    fn a_request_names_its_table_host_and_level() {
        let target = Target::new(crate::cli::LoadProtocol::Http).at("shop.orders", "one").unwrap();
        let mut out = Vec::new();
        Form::new(&target, "127.0.0.2:7080").write(&Request::Put { key: 7, value: "abc".into() }, &mut out).unwrap();
        let expected = "PUT /kv/shop/orders/key-0000000007 HTTP/1.1\r\nHost: 127.0.0.2:7080\r\nKula-Consistency: one\r\n\
            Content-Length: 3\r\n\r\nabc";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
        assert!(target.at("shop.orders", "most").is_err());
    }
}

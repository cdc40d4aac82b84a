//! The address for CQL: the one that was given, or that of the node of `--at`.

use super::{CqlFailure, PORT, session::connect};
use crate::{
    cli::Global,
    client::{Client, Failure},
};
use kula_records::Identity;
use std::net::Ipv6Addr;

/// `host:port`. One that is not given must lead to the cluster of `--at`; `option` is the command's way to give one.
pub fn find(given: Option<&str>, option: &str, client: &Client, global: &Global) -> Result<String, Failure> {
    if let Some(given) = given {
        return parse(given);
    }
    let host = host(&client.at);
    let usual = format!("{host}:{PORT}");
    let identity = match client.expect("GET", "/v1/ring", &[], b"").and_then(|answer| answer.json(&client.at)) {
        Ok(ring) => Identity::new(&ring, &client.at),
        Err(Failure::Problem(problem)) if problem["status"] == 401 => return Err(Failure::Problem(problem)),
        // The usual port may be another cluster's. If nothing is there either, the error of that connection says it all.
        Err(failure) => {
            if connect(&usual, global, &client.credentials).is_err() {
                return Ok(usual);
            }
            return Err(Failure::Usage(format!(
                "{failure}, so the cluster of {usual} is unknown; {option} names the node"
            )));
        }
    };
    let checked = |address: String| -> Result<String, Failure> {
        let is_own = connect(&address, global, &client.credentials).and_then(|cql| identity.answers_cql(&cql));
        if is_own.map_err(|error| CqlFailure::new(&error))? {
            Ok(address)
        } else {
            Err(identity.refusal(&address, option).into())
        }
    };
    match identity.cql_port() {
        PORT => checked(usual),
        // A container's own port may be mapped to the usual one.
        port => checked(format!("{host}:{port}")).or_else(|failure| checked(usual).map_err(|_| failure)),
    }
}

fn host(url: &str) -> String {
    url.parse::<ureq::http::Uri>().unwrap_or_default().host().unwrap_or_default().into()
}

/// `host:port` from a host and perhaps a port.
pub fn parse(given: &str) -> Result<String, Failure> {
    if given.contains(['@', '?']) {
        return Err(Failure::Usage(format!("a node is named as in db1:{PORT}, without a password or a query")));
    }
    if given.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{given}]:{PORT}"));
    }
    let (host, port) = match given.rsplit_once(':').filter(|_| !given.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|&port: &u16| port > 0)),
        None => (given, Some(PORT)),
    };
    let address = port.filter(|_| !host.is_empty() && !host.contains('/')).map(|port| format!("{host}:{port}"));
    address.ok_or_else(|| Failure::Usage(format!("a node is named as in 127.0.0.1 or db1:{PORT}, not {given:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_its_host_and_perhaps_a_port() {
        let named = |given| parse(given).ok();
        assert_eq!(host("http://db9:7080"), "db9");
        assert_eq!(host("http://[::1]"), "[::1]");
        for (given, expected) in
            [("db1", "db1:9042"), ("db1:7", "db1:7"), ("::1", "[::1]:9042"), ("[::1]:7", "[::1]:7")]
        {
            assert_eq!(named(given).as_deref(), Some(expected));
        }
        for wrong in ["", ":7", "db1:", "db1:0", "db1:99999", "http://db1:9042"] {
            assert_eq!(named(wrong), None, "{wrong}");
        }
    }
}

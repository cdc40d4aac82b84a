//! The nodes that are asked through the proxy that the environment names (`http_proxy`, `ALL_PROXY`): none on this machine,
//! whatever the environment says, and none that `NO_PROXY` excepts.

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper_util::client::proxy::matcher::Matcher;
use std::net::IpAddr;
use ureq::{Proxy, http::Uri};

/// The proxy on the way to the node at this URL.
pub fn on_the_way_to(at: &str) -> Option<Proxy> {
    if is_direct(at) { None } else { Proxy::try_from_env() }
}

/// The proxy of the environment for the Rust client, which sends the records of an import.
pub fn of_environment() -> Option<kula_client::Proxy> {
    let proxy = Proxy::try_from_env()?;
    let has_credentials = proxy.username().or(proxy.password()).is_some();
    let credentials = || format!("{}:{}", proxy.username().unwrap_or_default(), proxy.password().unwrap_or_default());
    Some(kula_client::Proxy {
        url: format!("http://{}:{}", proxy.host(), proxy.port()),
        authorization: has_credentials.then(|| format!("Basic {}", STANDARD.encode(credentials()))),
        is_for: |address| !is_direct(&format!("http://{address}")),
    })
}

fn is_direct(at: &str) -> bool {
    let excepted = ["NO_PROXY", "no_proxy"].into_iter().find_map(std::env::var_os).unwrap_or_default();
    is_here(at) || is_excepted(at, &excepted.to_string_lossy())
}

/// Whether the host of a URL is this machine.
pub fn is_here(at: &str) -> bool {
    let uri = at.parse::<Uri>().unwrap_or_default();
    let name = uri.host().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
    match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => name == "localhost" || name.ends_with(".localhost"),
    }
}

/// The library takes `*` for all names, and for no address.
fn is_excepted(at: &str, no_proxy: &str) -> bool {
    let matcher = Matcher::builder().all("http://proxy").no(no_proxy.replace("*.", ".")).build();
    no_proxy == "*" || matcher.intercept(&at.parse().unwrap_or_default()).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_on_this_machine_is_asked_without_a_proxy() {
        for here in [
            "http://127.0.0.1:7080",
            "http://127.1.0.3",
            "http://[::1]:7080",
            "http://[::ffff:127.0.0.1]",
            "http://LOCALHOST:7080",
            "http://localhost.",
            "http://kula.localhost",
            "http://0.0.0.0:7080",
        ] {
            assert!(is_here(here), "{here}");
            assert!(on_the_way_to(here).is_none(), "{here}");
        }
        for elsewhere in ["http://10.0.0.1:7080", "http://localhost.example.org", "http://[2001:db8::1]", "http://db1"]
        {
            assert!(!is_here(elsewhere), "{elsewhere}");
        }
    }

    #[test]
    fn a_node_that_no_proxy_names_is_asked_without_one() {
        for (at, entry) in [
            ("http://10.1.2.3:7080", "10.0.0.0/8"),
            ("http://10.1.2.3:7080", "10.1.2.3"),
            ("http://10.1.2.3", "0.0.0.0/0"),
            ("http://[2001:db8::1]:7080", "2001:db8::/32"),
            ("http://[2001:db8::1]:7080", "2001:db8::1"),
            ("http://DB1.example.org", "example.org"),
            ("http://db1.example.org", ".example.org"),
            ("http://db1.example.org", "*.Example.org"),
            ("http://db1", "db1"),
            ("http://db1", "*"),
            ("http://10.1.2.3", "*"),
        ] {
            assert!(is_excepted(at, entry), "{at} {entry}");
        }
        for (at, entry) in [
            ("http://11.1.2.3:7080", "10.0.0.0/8"),
            ("http://10.1.2.3", "10.1.2"),
            ("http://10.1.2.3", "10.0.0.0/33"),
            ("http://10.1.2.3", "::/0"),
            ("http://db1.anexample.org", "example.org"),
            ("http://db1", "example.org"),
            ("http://db1", ""),
        ] {
            assert!(!is_excepted(at, entry), "{at} {entry}");
        }
    }
}

//! The nodes that are asked through the proxy that the environment names (`http_proxy`, `ALL_PROXY`): none on this machine,
//! whatever the environment says, and none that `NO_PROXY` excepts.

use base64::{Engine, engine::general_purpose::STANDARD};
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
    let host = Host::of(at);
    host.is_here() || excepted.to_string_lossy().split([',', ' ']).any(|entry| host.is_in(entry))
}

/// A host by its address, or else by its name.
enum Host {
    Address(IpAddr),
    Name(String),
}

impl Host {
    fn of(at: &str) -> Self {
        let uri = at.parse::<Uri>().ok();
        let name = uri.as_ref().and_then(Uri::host).unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => Host::Address(address.to_canonical()),
            Err(_) => Host::Name(name),
        }
    }

    fn is_here(&self) -> bool {
        match self {
            Host::Address(address) => address.is_loopback() || address.is_unspecified(),
            Host::Name(name) => name == "localhost" || name.ends_with(".localhost"),
        }
    }

    /// Whether an entry of `NO_PROXY` names it: `*`, an address, a network (`10.0.0.0/8`), a name with all names below it.
    fn is_in(&self, entry: &str) -> bool {
        match self {
            _ if entry == "*" => true,
            Host::Address(address) => match entry.split_once('/') {
                Some((network, bits)) => is_within(*address, network, bits),
                None => entry.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|entry| entry == *address),
            },
            Host::Name(name) => {
                let domain = entry.trim_start_matches('*').trim_start_matches('.').to_ascii_lowercase();
                let above = name.strip_suffix(&domain).filter(|_| !domain.is_empty());
                above.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
        }
    }
}

fn is_within(address: IpAddr, network: &str, bits: &str) -> bool {
    let (Ok(network), Ok(bits)) = (network.parse::<IpAddr>(), bits.parse::<u32>()) else { return false };
    let (apart, width) = match (address, network) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (u128::from(one.to_bits() ^ other.to_bits()), 32),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits(), 128),
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
    };
    bits <= width && apart.checked_shr(width - bits).unwrap_or(0) == 0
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
            assert!(Host::of(here).is_here(), "{here}");
            assert!(on_the_way_to(here).is_none(), "{here}");
        }
        for elsewhere in ["http://10.0.0.1:7080", "http://localhost.example.org", "http://[2001:db8::1]", "http://db1"]
        {
            assert!(!Host::of(elsewhere).is_here(), "{elsewhere}");
        }
    }

    #[test]
    fn a_node_that_no_proxy_names_is_asked_without_one() {
        let is_in = |at: &str, entry: &str| Host::of(at).is_in(entry);
        for (at, entry) in [
            ("http://10.1.2.3:7080", "10.0.0.0/8"),
            ("http://10.1.2.3:7080", "10.1.2.3"),
            ("http://10.1.2.3", "0.0.0.0/0"),
            ("http://[2001:db8::1]:7080", "2001:db8::/32"),
            ("http://[2001:db8::1]:7080", "[2001:db8::1]"),
            ("http://DB1.example.org", "example.org"),
            ("http://db1.example.org", ".example.org"),
            ("http://db1.example.org", "*.Example.org"),
            ("http://db1", "db1"),
            ("http://db1", "*"),
        ] {
            assert!(is_in(at, entry), "{at} {entry}");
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
            assert!(!is_in(at, entry), "{at} {entry}");
        }
    }
}

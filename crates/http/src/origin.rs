//! Refuses requests that a browser sends for web pages of others. Programs and this node's own pages are served.
//!
//! Any web page can make a browser send requests to whatever this machine can reach, also to a node on loopback. The
//! browser marks such requests in ways that the page cannot change:
//!
//! - `Origin` and `Sec-Fetch-Site` name the origin of the page. For PUT, PATCH and DELETE the browser first asks with
//!   OPTIONS, which no route accepts.
//! - A page may make its own host name point to this node (DNS rebinding), so that the browser sees one origin. Then
//!   `Host` contains that name, which is neither an address nor a name of this node.
//! - Some browsers name no origin. So a body is read as JSON only if no form can have its type (`is_json`).

use crate::refusal::Refusal;
use actix_web::http::Method;
use std::net::{IpAddr, Ipv6Addr};

/// The host names under which requests are accepted. Addresses and `localhost` are always accepted, because no page can
/// own them.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// Names in lower case. One with a leading dot stands for all names below it.
    pub known: Vec<String>,
    /// Whether programs may use other names too. Pages never may.
    pub any: bool,
    /// The same for names without a dot, such as those of containers, which no site on the internet has.
    pub any_without_dot: bool,
}

/// The headers with which a browser describes the sender of a request. All of them may be missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sender<'a> {
    pub host: Option<&'a str>,
    pub origin: Option<&'a str>,
    /// `Sec-Fetch-Site`, `-Mode` and `-Dest` (W3C Fetch Metadata).
    pub site: Option<&'a str>,
    pub mode: Option<&'a str>,
    pub destination: Option<&'a str>,
}

impl HostNames {
    /// Refuses requests of pages of another origin, and requests for another host.
    pub fn check(&self, method: &Method, sender: Sender<'_>) -> Result<(), Refusal> {
        let Sender { host, origin, site, .. } = sender;
        let has_known_host = host.is_none_or(|host| self.knows(without_port(host)));
        let is_local = self.any_without_dot && host.is_some_and(|host| !host.contains('.'));
        if !has_known_host && !self.any && !is_local {
            return Err(Refusal::ForeignHost { host: shown(host) });
        }
        // The page came from the host that the request goes to, and from a name that nobody else can own.
        let is_own = |origin: &str| {
            let uri = origin.parse::<actix_web::http::Uri>().unwrap_or_default();
            let authority = uri.scheme().and(uri.authority()).map(|authority| authority.as_str());
            has_known_host && host.zip(authority).is_some_and(|(host, authority)| host.eq_ignore_ascii_case(authority))
        };
        if origin.is_some_and(|origin| !is_own(origin)) {
            return Err(Refusal::ForeignPage { origin: shown(origin) });
        }
        let is_foreign_site = site.is_some_and(|site| !matches!(site, "same-origin" | "none"));
        if is_foreign_site && !is_opened_by_a_person(method, sender) {
            return Err(Refusal::ForeignPage { origin: "another site".into() });
        }
        Ok(())
    }

    fn knows(&self, host: &str) -> bool {
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        // An empty host comes from programs only.
        host.is_empty()
            || is_address(&host)
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.known.iter().any(|known| *known == host || (known.starts_with('.') && host.ends_with(known)))
    }
}

/// Whether a person followed a link to this node. The page with the link sees nothing of the answer.
fn is_opened_by_a_person(method: &Method, sender: Sender<'_>) -> bool {
    method.is_safe() && sender.mode == Some("navigate") && sender.destination == Some("document")
}

fn is_address(host: &str) -> bool {
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    bracketed.is_some_and(|host| host.parse::<Ipv6Addr>().is_ok()) || host.parse::<IpAddr>().is_ok()
}

/// `db1` of `db1:7080`, `[::1]` of `[::1]:7080`.
fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn shown(text: Option<&str>) -> String {
    text.unwrap_or_default().chars().take(64).collect()
}

/// Whether a body may be read as JSON. A page may send `text/plain` and the types of forms without asking first. The
/// default type of `curl -d` is the only one of these that is accepted: a browser's form with that type never contains
/// valid JSON, and scripts name their origin.
pub fn is_json(content_type: &str) -> bool {
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    matches!(essence.as_str(), "" | "application/json" | "application/x-www-form-urlencoded")
        || essence.ends_with("+json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::Head;
    use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};

    /// `ok`, or why it is refused. The head is written as `host, name: value, ..`.
    fn asked(names: &HostNames, method: &Method, head: &str) -> String {
        let mut headers = HeaderMap::new();
        for (index, part) in head.split(", ").enumerate() {
            let (name, value) = if index == 0 { ("host", part) } else { part.split_once(": ").unwrap() };
            headers.insert(HeaderName::try_from(name).unwrap(), HeaderValue::from_str(value).unwrap());
        }
        match names.check(method, Head::of(&headers, 0).unwrap().sender) {
            Ok(()) => "ok".into(),
            Err(refusal) => refusal.to_string(),
        }
    }

    #[test]
    fn programs_are_served_and_foreign_pages_are_not() {
        let on_loopback =
            HostNames { known: vec!["n1".into(), ".example.org".into()], any: false, any_without_dot: false };
        let on_a_network = HostNames { any: true, ..on_loopback.clone() };
        let story = [
            // Programs.
            (Method::POST, "127.0.0.1:7080"),
            (Method::POST, "[::1]:7080"),
            (Method::POST, "LocalHost"),
            (Method::POST, "n1:7080"),
            (Method::POST, "kula.example.org."),
            (Method::POST, "db7:7080"),
            // Pages of this node.
            (Method::POST, "127.0.0.1:7080, origin: http://127.0.0.1:7080, sec-fetch-site: same-origin"),
            (Method::POST, "n1:7080, origin: http://n1:7080"),
            (Method::GET, "127.0.0.1:7080, sec-fetch-site: none, sec-fetch-mode: navigate, sec-fetch-dest: document"),
            // A link on another page.
            (
                Method::GET,
                "127.0.0.1:7080, sec-fetch-site: cross-site, sec-fetch-mode: navigate, sec-fetch-dest: document",
            ),
            // Pages of others.
            (Method::POST, "127.0.0.1:7080, origin: https://evil.example"),
            (Method::POST, "127.0.0.1:7080, origin: null"),
            (Method::POST, "127.0.0.1:7080, origin: http://127.0.0.1:3000, sec-fetch-site: same-site"),
            (
                Method::POST,
                "127.0.0.1:7080, sec-fetch-site: cross-site, sec-fetch-mode: navigate, sec-fetch-dest: document",
            ),
            (
                Method::GET,
                "127.0.0.1:7080, sec-fetch-site: cross-site, sec-fetch-mode: no-cors, sec-fetch-dest: script",
            ),
            (
                Method::GET,
                "127.0.0.1:7080, sec-fetch-site: cross-site, sec-fetch-mode: navigate, sec-fetch-dest: iframe",
            ),
            // Rebinding.
            (Method::GET, "evil.example:7080"),
            (Method::GET, "127.0.0.1.evil.example:7080, sec-fetch-site: same-origin"),
            (Method::POST, "evil.example:7080, origin: http://evil.example:7080"),
            (Method::GET, "notexample.org"),
            (Method::GET, ""),
        ];
        let line = |(method, head): &(Method, &str)| {
            let [here, there] = [&on_loopback, &on_a_network].map(|names| asked(names, method, head));
            format!("{method} {head}\n    on loopback: {here}\n    on a network: {there}")
        };
        insta::assert_snapshot!(story.iter().map(line).collect::<Vec<_>>().join("\n"));
    }

    #[test]
    fn a_body_that_a_page_may_send_unasked_is_no_json() {
        for yes in ["application/json", "Application/JSON; charset=utf-8", "application/problem+json"] {
            assert!(is_json(yes), "{yes}");
        }
        // curl sends this type by itself.
        assert!(is_json("application/x-www-form-urlencoded"));
        for no in ["text/plain", "text/plain;charset=UTF-8", "multipart/form-data; boundary=x", "text/html", "json"] {
            assert!(!is_json(no), "{no}");
        }
    }
}

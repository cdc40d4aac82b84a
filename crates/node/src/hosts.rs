//! The host names under which clients reach this node, as far as the node knows them.

use crate::config::Config;
use kula_http::HostNames;

/// On loopback, programs use an address, `localhost` or one of these names, so a request for any other host came from a
/// web page. On a network there may be names that the node does not know, such as those of services and load balancers,
/// unless `listen.http_hosts` lists all names. Without roles or TLS, a page under such a name could read all data.
pub fn names(config: &Config) -> HostNames {
    let listed = &config.listen.http_hosts;
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let short = machine.split('.').next().unwrap_or_default().to_string();
    let own = [config.node.name.clone(), config.listen.advertise.clone(), machine, short];
    let known =
        own.iter().chain(listed).filter(|name| !name.is_empty()).map(|name| name.to_ascii_lowercase()).collect();
    let is_open = listed.is_empty() && !config.listen.address.is_loopback();
    HostNames { known, any: is_open && (config.auth.roles || config.tls.is_on()), any_without_dot: is_open }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_has_names_that_no_node_knows_unless_they_are_listed() {
        let names_at = |address: &str, listed: &[&str]| {
            let mut config = Config::default();
            config.listen.address = address.parse().unwrap();
            config.listen.http_hosts = listed.iter().map(|name| name.to_string()).collect();
            config.auth.roles = true;
            names(&config)
        };
        assert!(!names_at("127.0.0.2", &[]).any && !names_at("::1", &[]).any);
        assert!(names_at("0.0.0.0", &[]).any && names_at("10.0.0.1", &[]).any);
        let listed = names_at("10.0.0.1", &["DB.example.org"]);
        assert!(!listed.any && ["n1", "db.example.org"].iter().all(|name| listed.known.contains(&name.to_string())));
    }

    #[test]
    fn without_roles_a_network_adds_only_names_that_no_web_page_can_have() {
        let mut config = Config::default();
        config.listen.address = "0.0.0.0".parse().unwrap();
        assert!(!names(&config).any && names(&config).any_without_dot);
    }
}

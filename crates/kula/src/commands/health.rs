//! `kula health`: asks the node on this machine whether it is ready, without credentials.

use super::node;
use crate::{
    cli::{AT, AT_WITH_TLS, Global, Health},
    client::Failure,
    exit::Verdict,
};
use kula_node::{StartError, config::load};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use ureq::{Agent, tls::TlsConfig};

pub fn run(wanted: &Health, global: &Global) -> Result<Verdict, Failure> {
    let address = match global.at.as_str() {
        AT | AT_WITH_TLS => match configured(wanted) {
            Ok(address) => address.to_string(),
            Err(error) => {
                node::refused(&error);
                // Docker reserves the exit code 2 of a health check.
                return Ok(Verdict::Error);
            }
        },
        url => {
            // A login or a query is of no use here, and a failure would repeat it.
            let uri = url.parse::<ureq::http::Uri>().unwrap_or_default();
            let authority = uri.authority().map_or("", |authority| authority.as_str());
            authority.rsplit('@').next().unwrap_or_default().to_owned()
        }
    };
    // The request holds no secret, and the certificate need not name this address.
    let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(kula_tls::provider()).disable_verification(true);
    let config = Agent::config_builder().tls_config(tls.build()).proxy(None).max_redirects(0);
    let agent: Agent = config.http_status_as_error(false).timeout_global(Some(global.timeout)).build().into();
    let ask = |scheme: &str| agent.get(format!("{scheme}://{address}/healthz/ready")).call();
    // A flag may have turned TLS on, so the settings cannot tell the scheme. A port with TLS answers plain HTTP with 400.
    let answer = match ask("http") {
        Ok(answer) if answer.status().is_client_error() => ask("https"),
        answer => answer,
    };
    let why = match answer {
        Ok(answer) if answer.status() == 200 => {
            outln!("ready");
            return Ok(Verdict::Ok);
        }
        Ok(answer) => format!("it answers with status {}; its log says what it waits for", answer.status().as_u16()),
        Err(error) => error.to_string(),
    };
    errln!("the node at {address} is not ready: {why}");
    Ok(Verdict::Error)
}

/// The address of the HTTP port according to the settings.
fn configured(wanted: &Health) -> Result<SocketAddr, StartError> {
    let listen = load(&node::layers(wanted.config.as_deref(), Vec::new())?)?.config.listen;
    let host = match listen.address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    };
    Ok(SocketAddr::new(host, listen.http))
}

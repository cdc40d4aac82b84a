//! The ports that a node opens through its `Net`.

use crate::{StartError, config::Config};
use kula_net::{Listener, Net};
use std::net::SocketAddr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Peer,
    Cql,
    /// Opened here only as a check; the front end opens its own listener.
    Http,
}

pub(crate) struct OpenPort {
    pub listener: Box<dyn Listener>,
    /// If the configured port is 0, this is the one that the system chose.
    pub number: u16,
}

impl Port {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Port::Peer => "peer",
            Port::Cql => "CQL",
            Port::Http => "HTTP",
        }
    }

    /// The key of the configuration that has its number.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Port::Peer => "listen.peer",
            Port::Cql => "listen.cql",
            Port::Http => "listen.http",
        }
    }

    pub(crate) async fn open(self, config: &Config, net: &dyn Net) -> Result<OpenPort, StartError> {
        let configured = match self {
            Port::Peer => config.listen.peer,
            Port::Cql => config.listen.cql,
            Port::Http => config.listen.http,
        };
        let address = SocketAddr::new(config.listen.address, configured);
        let refused = |source| StartError::Port { port: self, address, source };
        let listener = net.listen(&address.to_string()).await.map_err(refused)?;
        let bound = listener.address().unwrap_or_default();
        let number = bound.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(configured);
        Ok(OpenPort { listener, number })
    }

    /// Refuses the start if the port cannot be opened. The port is closed again until the node can answer there.
    pub(crate) async fn check(self, config: &Config, net: &dyn Net) -> Result<(), StartError> {
        self.open(config, net).await.map(drop)
    }
}

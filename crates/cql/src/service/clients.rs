//! The connections that have started, for `system_views.clients` and the operations page.

use super::running::RunningList;
use crate::{
    connection::Session,
    system::{RowBuilder, SystemRow, VIEWS},
};
use kula_operator::{
    CqlClients,
    clients::{ClientGroup, ClientIdentity},
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub struct Clients {
    needs_login: bool,
    /// By their numbers. Bounded by the connections that the node admits.
    open: Mutex<BTreeMap<u64, Arc<Client>>>,
    opened: AtomicU64,
    /// The key from which the ids of statements are derived.
    id_key: [u8; 32],
}

/// The facts about one connection that other connections may read.
pub struct Client {
    number: u64,
    /// The session as it was at STARTUP.
    session: Session,
    pub role: OnceLock<String>,
    keyspace: Mutex<Option<String>>,
    requests: AtomicU64,
    pub running: RunningList,
}

impl Clients {
    pub fn new(needs_login: bool, seed: [u8; 32]) -> Clients {
        let id_key = blake3::derive_key("kula statement ids", &seed);
        Clients { needs_login, open: Mutex::default(), opened: AtomicU64::new(0), id_key }
    }

    pub fn add(&self, session: &Session) -> Arc<Client> {
        let (number, mut seed) = (self.opened.fetch_add(1, Relaxed), [0; 8]);
        blake3::Hasher::new_keyed(&self.id_key).update(&number.to_le_bytes()).finalize_xof().fill(&mut seed);
        let client = Arc::new(Client {
            number,
            running: RunningList::new(u64::from_le_bytes(seed)),
            session: session.clone(),
            role: OnceLock::new(),
            keyspace: Mutex::default(),
            requests: AtomicU64::new(0),
        });
        self.open.lock().unwrap_or_else(PoisonError::into_inner).insert(client.number, client.clone());
        client
    }

    /// Removes a connection that has ended, and stops its reads.
    pub fn remove(&self, client: &Client) {
        client.running.cancel(None);
        self.open.lock().unwrap_or_else(PoisonError::into_inner).remove(&client.number);
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    pub fn rows(&self) -> Vec<SystemRow> {
        self.all().iter().map(|client| self.row(client)).collect()
    }

    fn row(&self, Client { session, role, keyspace, requests, .. }: &Client) -> SystemRow {
        let (address, option) = (session.client.ip().to_canonical(), |name: &str| session.options.get(name));
        let is_ready = role.get().is_some() || !self.needs_login;
        RowBuilder::new(VIEWS, "clients")
            .inet("address", address)
            .int("port", session.client.port().into())
            .texts("client_options", session.options.iter().flat_map(|(name, value)| [name, value]))
            .text("connection_stage", if is_ready { "ready" } else { "authenticating" })
            .optional_text("driver_name", option("DRIVER_NAME"))
            .optional_text("driver_version", option("DRIVER_VERSION"))
            .text("hostname", &address.to_string())
            .optional_text("keyspace_name", keyspace.lock().unwrap_or_else(PoisonError::into_inner).as_ref())
            .int("protocol_version", session.version.number().into())
            .count("request_count", requests.load(Relaxed))
            .boolean("ssl_enabled", session.is_encrypted)
            .optional_text("username", role.get().map(String::as_str).or((!self.needs_login).then_some("anonymous")))
            .finish()
    }
}

impl CqlClients for Clients {
    fn count(&self) -> u64 {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).len() as u64
    }

    fn plain_logins(&self) -> u64 {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.values().filter(|client| !client.session.is_encrypted && client.role.get().is_some()).count() as u64
    }

    fn list(&self) -> Vec<ClientGroup> {
        let group = |client: &Arc<Client>| {
            let (session, mut identity) = (&client.session, ClientIdentity::default());
            identity.address = session.client.ip().to_canonical().to_string();
            identity.driver = session.options.get("DRIVER_NAME").cloned();
            identity.driver_version = session.options.get("DRIVER_VERSION").cloned();
            identity.application = session.options.get("APPLICATION_NAME").cloned();
            identity.role = client.role.get().cloned();
            identity.protocol = session.version.number();
            identity.is_encrypted = session.is_encrypted;
            ClientGroup::of_connection(identity, client.requests.load(Relaxed))
        };
        self.all().iter().map(group).collect()
    }
}

impl Client {
    pub fn address(&self) -> std::net::SocketAddr {
        self.session.client
    }

    pub fn count_request(&self) {
        // Only the connection's own thread writes, so no locked instruction is needed.
        self.requests.store(self.requests.load(Relaxed) + 1, Relaxed);
    }

    pub fn use_keyspace(&self, name: &str) {
        *self.keyspace.lock().unwrap_or_else(PoisonError::into_inner) = Some(name.into());
    }
}

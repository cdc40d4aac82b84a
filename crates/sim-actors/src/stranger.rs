//! A host that is no member. It visits peer ports again and again, so it also meets nodes while they start and stop.

use crate::{certificates, net::SimNet, plan::Disguise, security::Finding};
use bytes::{Bytes, BytesMut};
use kula_net::{Net, Socket};
use kula_tls::NodeTls;
use kula_types::{Life, NodeId, Timestamp};
use kula_wire::{
    Frame, FrameDecoder, Kind, Lane, PROTOCOL_MAX, PROTOCOL_MIN, Verb, decode, encode,
    verbs::{
        access::CompareRoles,
        catalog::PullChanges,
        link::{Fault, Hello, Introduction},
        repair::Push,
        replica::{Apply, Read},
        ring::Accept,
    },
};
use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc, time::Duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::codec::Decoder;

pub const NAME: &str = "stranger";
/// Pause between two visits, and the longest time of one.
const VISIT_EVERY: Duration = Duration::from_millis(150);
const VISIT_MAX: Duration = Duration::from_secs(2);
/// A verb of each service that changes or shows data, the ring, the schema or the roles.
const VERBS: [u16; 6] = [Apply::CODE, Read::CODE, Accept::CODE, PullChanges::CODE, Push::CODE, CompareRoles::CODE];

/// The state that the world shares with the stranger's host.
#[derive(Clone, Default)]
pub struct Stranger {
    /// By index of their fault.
    pub targets: Rc<RefCell<BTreeMap<usize, Target>>>,
    pub findings: Rc<RefCell<Vec<Finding>>>,
}

#[derive(Clone)]
pub struct Target {
    pub machine: usize,
    pub address: SocketAddr,
    pub cluster_name: String,
    pub disguise: Disguise,
    /// The id of another member, which an impostor claims.
    pub member: NodeId,
}

struct Connection {
    socket: Socket,
    input: BytesMut,
    decoder: FrameDecoder,
    requests: u64,
}

impl Stranger {
    /// The life of the host. In a cluster without TLS the stranger needs no certificate.
    pub async fn live(self, has_tls: bool) -> turmoil::Result {
        let tls = has_tls.then(|| certificates::of_node(NAME));
        loop {
            tokio::time::sleep(VISIT_EVERY).await;
            let targets: Vec<Target> = self.targets.borrow().values().cloned().collect();
            for target in targets {
                let found = tokio::time::timeout(VISIT_MAX, visit(&target, tls.as_ref())).await;
                self.findings.borrow_mut().extend(found.ok().flatten());
            }
        }
    }
}

/// The finding of one visit; None if the node cannot be reached, or the connection breaks.
async fn visit(target: &Target, tls: Option<&NodeTls>) -> Option<Finding> {
    let socket = SimNet.connect(&target.address.to_string()).await.ok()?;
    let socket = match tls.filter(|_| target.disguise != Disguise::NoCertificate) {
        Some(tls) => tls.connect_peer(socket).0,
        None => socket,
    };
    let mut connection =
        Connection { socket, input: BytesMut::new(), decoder: FrameDecoder::new(1 << 20), requests: 0 };
    let served =
        |what: String| Some(Finding::StrangerServed { machine: target.machine, disguise: target.disguise, what });
    if connection.ask(Hello::CODE, encode(&hello(target)).ok()?).await.is_none() {
        return Some(Finding::Met("strangers turned away"));
    }
    if target.disguise != Disguise::NonMember {
        return served(format!("the hello of {:?}", target.disguise));
    }
    for verb in VERBS {
        let answer = connection.ask(verb, Bytes::new()).await?;
        match (answer.kind, decode(&answer.body)) {
            (Kind::Fault, Ok(Fault::NotAMember)) => {}
            // A full session refuses a request before it looks at the sender. Any other actor would have received it.
            (Kind::Fault, Ok(Fault::Overloaded { path, .. })) if path.starts_with("transport/session/") => {}
            other => return served(format!("the verb {verb:#06x} of a non-member with {other:?}")),
        }
    }
    Some(Finding::Met("non-members refused"))
}

fn hello(target: &Target) -> Hello {
    let own = NodeId(uuid::Uuid::from_bytes([77; 16]));
    let introduction = Introduction {
        cluster: None,
        cluster_name: target.cluster_name.clone(),
        node: if target.disguise == Disguise::Impostor { target.member } else { own },
        life: Life(1),
        boot: 77,
        name: NAME.into(),
        address: format!("{}:7000", turmoil::lookup(NAME)),
        ring_version: 0,
        directory_age: None,
    };
    Hello { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX, introduction }
}

impl Connection {
    /// The answer; None if the node hangs up instead. The frame has the latest clock there is, which no node may believe.
    async fn ask(&mut self, verb: u16, body: Bytes) -> Option<Frame> {
        self.requests += 1;
        let (kind, lane, request) = (Kind::Request, Lane::Request, self.requests);
        let mut bytes = BytesMut::new();
        Frame { kind, lane, verb, request, deadline_ms: 0, trace: 0, body }.write(Timestamp::MAX, &mut bytes);
        self.socket.write_all(&bytes).await.ok()?;
        self.socket.flush().await.ok()?;
        loop {
            match self.decoder.decode(&mut self.input) {
                Ok(Some((frame, _))) if frame.kind != Kind::Request && frame.request == request => return Some(frame),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => drop(self.socket.read_buf(&mut self.input).await.ok().filter(|count| *count > 0)?),
            }
        }
    }
}

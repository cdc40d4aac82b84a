//! A node with many threads spreads small requests over several connections to a member.

use crate::house::*;
use actix::prelude::{Actor, Handler};
use bytes::Bytes;
use kula_actor::{ActorThread, Backoff, Intensity, KulaContext, MailboxConfig, OnPanic, Registry, Reply};
use kula_actor::{Strategy, Subscriber, Supervisor, child, supervised};
use kula_transport::{InboundBatch, LinkState, Outbound, TransportError, limits};
use kula_types::Token;
use kula_wire::{Lane, Service};
use std::{collections::BTreeSet, time::Duration};

/// Answers with its number, which is that of the session.
struct Numbered(u8);

impl Actor for Numbered {
    type Context = KulaContext<Self>;
}

supervised!(Numbered);

impl Handler<InboundBatch> for Numbered {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        batch.frames.into_iter().for_each(|inbound| inbound.reply.send(vec![self.0].into()));
    }
}

async fn start(number: u8, boot: u64, address: &str, threads: usize) -> Node {
    let log = slog::Logger::root(slog::Discard, slog::o!());
    let node = Node::start_on(myself(number, boot, address), 1_024, log.clone(), threads).await;
    let mut tree = Supervisor::new("numbered", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
    let (registry, mailbox) = (Registry::new(), MailboxConfig::default());
    let numbered = (0..32).map(|number| {
        let path = format!("numbered/{number}");
        let (handle, spec) =
            child(&registry, &path, mailbox, OnPanic::Restart, ActorThread::Local, move || Numbered(number));
        tree.add(spec);
        Subscriber::from(&handle)
    });
    node.peers.register_pool(Service::Replica, numbered.collect());
    tokio::task::spawn_local(tree.run(std::future::pending::<()>()));
    node
}

/// The sessions of node 2 at which requests of this size about 64 tokens arrive.
async fn sessions(from: &Node, bytes: usize) -> Result<BTreeSet<u8>, TransportError> {
    let mut sessions = BTreeSet::new();
    for token in -32..32 {
        let ((reply, answer), body) = (Reply::pair(), Bytes::from(vec![0; bytes]));
        let (deadline, reply) = (Some(from.after(2_000)), Some(reply));
        let outbound = Outbound { lane: Lane::Request, verb: ECHO, body, deadline, trace: 0, reply };
        from.peers.send_by_token(id(2), Token(token), outbound);
        sessions.insert(answer.await.unwrap()?[0]);
    }
    Ok(sessions)
}

/// No request may fail while side links connect.
async fn until_spread_over(from: &Node, count: usize) {
    let spread = async {
        while sessions(from, 100).await.unwrap().len() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), spread).await.unwrap();
}

#[test]
fn small_requests_share_the_connections_through_a_restart_of_the_peer_and_a_growth_of_the_cluster() {
    in_system(async {
        let (a, b) = (start(1, 1, "127.88.40.1:0", 8).await, start(2, 2, "127.88.40.2:0", 1).await);
        introduce(&[&a, &b]);
        a.connected(2).await;
        until_spread_over(&a, 4).await;
        assert_eq!(sessions(&a, limits::SMALL_REQUEST_BYTES + 1).await.unwrap().len(), 1);
        assert_eq!(a.peers.known().len(), 1, "side links have no state of their own");

        let address = b.me.address.clone();
        b.stop().await;
        until(|| matches!(a.peers.link_state(id(2)), Some(LinkState::Down { .. }))).await;
        assert!(sessions(&a, 100).await.is_err());
        let b = start(2, 22, &address, 1).await;
        introduce(&[&a, &b]);
        a.connected(2).await;
        until_spread_over(&a, 4).await;

        let c = start(3, 3, "127.88.40.3:0", 1).await;
        introduce(&[&a, &b, &c]);
        until_spread_over(&a, 2).await;
    });
}

//! A node with several threads spreads requests over several connections to a member.

use crate::house::*;
use actix::prelude::{Actor, Arbiter, Handler};
use bytes::Bytes;
use kula_actor::{ActorThread, Backoff, Intensity, KulaContext, MailboxConfig, OnPanic, Registry, Reply};
use kula_actor::{Strategy, Subscriber, Supervisor, child, supervised};
use kula_transport::{InboundBatch, LinkState, Outbound, TransportError, limits};
use kula_types::Token;
use kula_wire::{Lane, Service};
use std::{collections::BTreeSet, thread, time::Duration};

/// Answers with its number, which is that of the session or of the thread for which the session was asked.
struct Numbered(u8);

/// Answers with a body that reports the thread on which the session sends and drops it.
struct Witnessing(tokio::sync::mpsc::Sender<thread::ThreadId>);

struct Witness(tokio::sync::mpsc::Sender<thread::ThreadId>);

impl AsRef<[u8]> for Witness {
    fn as_ref(&self) -> &[u8] {
        b"seen"
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.0.try_send(thread::current().id()).unwrap();
    }
}

impl Actor for Witnessing {
    type Context = KulaContext<Self>;
}

impl Handler<InboundBatch> for Witnessing {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        for inbound in batch.frames {
            self.0.try_send(thread::current().id()).unwrap();
            inbound.reply.send(Bytes::from_owner(Witness(self.0.clone())));
        }
    }
}

impl Actor for Numbered {
    type Context = KulaContext<Self>;
}

supervised!(Numbered, Witnessing);

impl Handler<InboundBatch> for Numbered {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        batch.frames.into_iter().for_each(|inbound| inbound.reply.send(vec![self.0].into()));
    }
}

async fn start(number: u8, boot: u64, address: &str, threads: usize) -> Node {
    let log = slog::Logger::root(slog::Discard, slog::o!());
    let node =
        Node::start_on(myself(number, boot, address), 1_024, log.clone(), vec![ActorThread::Local; threads]).await;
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
        until_spread_over(&a, 8).await;
        assert_eq!(sessions(&a, limits::SIDE_LINK_BYTES + 1).await.unwrap().len(), 1);
        assert_eq!(a.peers.known().len(), 1, "side links have no state of their own");

        let address = b.me.address.clone();
        b.stop().await;
        until(|| matches!(a.peers.link_state(id(2)), Some(LinkState::Down { .. }))).await;
        assert!(sessions(&a, 100).await.is_err());
        let b = start(2, 22, &address, 1).await;
        introduce(&[&a, &b]);
        a.connected(2).await;
        until_spread_over(&a, 8).await;

        let mut more = Vec::new();
        for number in 3..=10 {
            more.push(Node::start(number, 3, "127.88.40.3:0").await);
        }
        introduce(&Vec::from_iter([&a, &b].into_iter().chain(&more)));
        until_spread_over(&a, 1).await;
    });
}

#[test]
fn side_links_close_when_idle_and_open_again_without_losing_a_request() {
    in_system(async {
        let (a, b) = (start(1, 1, "127.88.40.4:0", 4).await, start(2, 2, "127.88.40.5:0", 1).await);
        introduce(&[&a, &b]);
        a.connected(2).await;
        let is_open =
            |slot: &usize| b.registry.actor(&format!("transport/session/{slot}")).is_some_and(|it| !it.closed());
        let open = || (0..32).filter(is_open).count();
        for _ in 0..2 {
            assert_eq!(open(), 1);
            until_spread_over(&a, 4).await;
            until(|| open() == 5).await;
            for _ in 0..2 * limits::SIDE_LINK_IDLE_MAX.as_secs() {
                a.clock.advance(limits::HEARTBEAT_EVERY);
                tokio::time::advance(limits::HEARTBEAT_EVERY).await;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    });
}

/// Both nodes run on the same threads, so that the ids of threads can be compared.
#[test]
fn between_equal_nodes_a_request_and_its_answer_stay_on_the_thread_of_their_sender() {
    in_system(async {
        let arbiters = [(); 3].map(|()| Arbiter::new());
        let threads = Vec::from_iter(arbiters.iter().map(|arbiter| ActorThread::Arbiter(arbiter.handle())));
        let log = slog::Logger::root(slog::Discard, slog::o!());
        let start = |number| Node::start_on(myself(number, 1, "127.88.40.6:0"), 1_024, log.clone(), threads.clone());
        let (a, b, (witness, mut seen)) = (start(1).await, start(2).await, tokio::sync::mpsc::channel(4));
        let mut tree = Supervisor::new("pool", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        let pool = threads.iter().enumerate().map(|(number, thread)| {
            let (path, witness, mailbox) = (format!("pool/{number}"), witness.clone(), MailboxConfig::default());
            let (handle, spec) = child(&b.registry, &path, mailbox, OnPanic::Restart, thread.clone(), move || {
                Witnessing(witness.clone())
            });
            tree.add(spec);
            Subscriber::from(&handle)
        });
        b.peers.register_pool(Service::Replica, pool.collect());
        tokio::task::spawn_local(tree.run(std::future::pending::<()>()));
        introduce(&[&a, &b]);
        a.connected(2).await;
        // The sender, the peer's crate, the session and the link each report their thread.
        let mut stays = async |sender: &ActorThread, token| {
            let (peers, witness, deadline) = (a.peers.clone(), witness.clone(), Some(a.after(10_000)));
            sender.spawn(move || async move {
                drop(Witness(witness.clone()));
                let (body, reply) = (Bytes::new(), Some(Reply::new(move |_| drop(Witness(witness)))));
                let outbound = Outbound { lane: Lane::Request, verb: ECHO, body, deadline, trace: 0, reply };
                peers.send_by_token(id(2), Token(token), outbound);
            });
            let passed = [seen.recv().await, seen.recv().await, seen.recv().await, seen.recv().await];
            passed == [passed[0]; 4]
        };
        let all_stay = async {
            for sender in &threads {
                let mut in_a_row = 0;
                while in_a_row < 50 {
                    in_a_row = if stays(sender, in_a_row).await { in_a_row + 1 } else { 0 };
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), all_stay).await.unwrap();
        a.stop().await;
        b.stop().await;
        assert!(arbiters.iter().all(Arbiter::stop));
    });
}

#[test]
fn requests_that_are_sent_together_share_their_messages_at_the_link_and_at_the_session() {
    in_system(async {
        let (a, b) = (start(1, 1, "127.88.40.7:0", 1).await, start(2, 1, "127.88.40.7:0", 1).await);
        introduce(&[&a, &b]);
        a.connected(2).await;
        let (replies, answers): (Vec<_>, Vec<_>) = (0..100).map(|_| Reply::pair()).unzip();
        let deadline = Some(a.after(10_000));
        let request = |reply| Outbound {
            lane: Lane::Request,
            verb: ECHO,
            body: Bytes::new(),
            deadline,
            trace: 0,
            reply: Some(reply),
        };
        a.peers.send_together(id(2), Token(0), replies.into_iter().map(request));
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        for (node, path) in [(a, "transport/link/"), (b, "transport/session/")].each_ref() {
            let actors = node.registry.snapshot().into_iter().filter(|actor| actor.path.starts_with(path));
            let taken: u64 = actors.map(|actor| node.registry.actor(&actor.path).unwrap().taken()).sum();
            assert!((1..10).contains(&taken), "{path}: {taken}");
        }
    });
}

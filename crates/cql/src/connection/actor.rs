//! A worker: accepts connections in turn with the others, and runs those that it accepted as tasks of its thread.

use super::{
    limits,
    shared::{Shared, lock},
    task::ConnectionTask,
    tls,
};
use actix::prelude::{Actor, ActorFuture, AsyncContext, Handler, Message};
use kula_actor::{ActorRef, KulaContext, supervised};
use kula_net::Socket;
use slog::warn;
use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
};
use tokio::{
    task::JoinSet,
    time::{Sleep, sleep},
};

/// All workers, by their numbers.
#[derive(Default)]
pub struct Workers {
    handles: OnceLock<Vec<ActorRef<WorkerActor>>>,
    next_connection: AtomicU64,
}

pub struct WorkerActor {
    number: usize,
    workers: Arc<Workers>,
    shared: Arc<Shared>,
    connections: JoinSet<()>,
    /// Set after a failed accept.
    pause: Option<Pin<Box<Sleep>>>,
}

/// Tells a worker that the next connection is its own.
#[derive(Message)]
#[rtype(result = "()")]
struct AcceptNext;

impl Workers {
    pub fn set(&self, handles: Vec<ActorRef<WorkerActor>>) {
        assert!(self.handles.set(handles).is_ok(), "the workers are made once");
    }

    fn count(&self) -> usize {
        self.handles.get().map_or(1, Vec::len)
    }

    fn pass_turn_to(&self, number: usize) {
        if let Some(worker) = self.handles.get().and_then(|workers| workers.get(number)) {
            // Fails if the node is stopping.
            worker.tell_forced(AcceptNext).ok();
        }
    }
}

impl WorkerActor {
    pub fn new(number: usize, workers: Arc<Workers>, shared: Arc<Shared>) -> Self {
        WorkerActor { number, workers, shared, connections: JoinSet::new(), pause: None }
    }

    fn drive(&mut self, cx: &mut Context<'_>) {
        self.accept(cx);
        while let Poll::Ready(Some(ended)) = self.connections.poll_join_next(cx) {
            if let Err(error) = ended {
                self.shared.panicked(&error);
            }
        }
    }

    fn accept(&mut self, cx: &mut Context<'_>) {
        if let Some(pause) = &mut self.pause {
            if pause.as_mut().poll(cx).is_pending() {
                return;
            }
            self.pause = None;
        }
        for _ in 0..limits::ACCEPTS_PER_POLL {
            if self.shared.turn.load(Relaxed) != self.number || self.shared.is_stopping() {
                return;
            }
            let accepted = lock(&self.shared.port).poll_accept(cx);
            match accepted {
                Poll::Pending => return,
                Poll::Ready(Ok((socket, from))) => {
                    self.serve(socket, from);
                    let next = (self.number + 1) % self.workers.count();
                    self.shared.turn.store(next, Relaxed);
                    if next != self.number {
                        self.workers.pass_turn_to(next);
                    }
                }
                Poll::Ready(Err(error)) => {
                    warn!(self.shared.log, "cannot accept connections; trying again";
                        "event" => "accept_failed", "why" => %error);
                    let mut pause = Box::pin(sleep(limits::ACCEPT_PAUSE));
                    // The timer must be polled once, or it does not wake this task.
                    if pause.as_mut().poll(cx).is_pending() {
                        self.pause = Some(pause);
                    }
                    return;
                }
            }
        }
        cx.waker().wake_by_ref();
    }

    fn serve(&mut self, socket: Socket, from: String) {
        let number = self.workers.next_connection.fetch_add(1, Relaxed);
        let (accepted, cut, registration) = self.shared.admit(number, socket, &from);
        let shared = self.shared.clone();
        self.connections.spawn_local(async move {
            let serve = async {
                // The state of a handshake is large, and an idle connection must not keep room for it.
                let secured = Box::pin(tls::secure(shared.tls.as_ref(), accepted)).await;
                match secured {
                    Ok(accepted) => ConnectionTask::new(accepted).await,
                    Err(why) => why,
                }
            };
            let why = tokio::select! {
                biased;
                () = cut => super::disconnect::Disconnect::Crowded,
                why = serve => why,
            };
            shared.ended(&from, &why);
            drop(registration);
        });
    }
}

struct Drive;

impl ActorFuture<WorkerActor> for Drive {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        worker: &mut WorkerActor,
        _: &mut KulaContext<WorkerActor>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        worker.drive(cx);
        Poll::Pending
    }
}

impl Actor for WorkerActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(Drive);
    }
}

supervised!(WorkerActor);

impl Handler<AcceptNext> for WorkerActor {
    type Result = ();

    /// `Drive` runs after each message, and sees whose turn it is.
    fn handle(&mut self, _: AcceptNext, _: &mut Self::Context) {}
}

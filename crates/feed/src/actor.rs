//! The actor `changes`, which passes other nodes' questions to this node's change log.

use crate::{
    Feeds,
    verbs::{AskLogStatus, ReadPage},
};
use actix::prelude::{Actor, Handler};
use kula_actor::{ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Subscriber, child, supervised};
use kula_transport::InboundBatch;
use kula_wire::Verb;

struct ChangesActor {
    feeds: Feeds,
}

/// Creates the actor. Must be called before the supervisor tree runs.
pub fn spawn(feeds: &Feeds, thread: ActorThread) -> ChildSpec {
    let (parts, feeds) = (&feeds.node, feeds.clone());
    let actor = move || ChangesActor { feeds: feeds.clone() };
    let (handle, child) = child(&parts.registry, "changes", MailboxConfig::default(), OnPanic::Restart, thread, actor);
    parts.peers.register(ReadPage::SERVICE, Subscriber::from(&handle));
    child
}

impl Actor for ChangesActor {
    type Context = KulaContext<Self>;
}

supervised!(ChangesActor);

impl Handler<InboundBatch> for ChangesActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        for inbound in frames {
            if let Ok(read) = inbound.read::<ReadPage>() {
                self.feeds.serve(read, inbound.reply_of::<ReadPage>());
            } else if let Ok(AskLogStatus) = inbound.read() {
                inbound.reply_of::<AskLogStatus>().send(self.feeds.node.storage.change_log());
            }
        }
    }
}

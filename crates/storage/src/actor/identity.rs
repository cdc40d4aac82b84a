//! The identity actor: renews the clock's lease and the directories' ages in the identity file, and binds the directory
//! to its cluster.

use crate::{
    BindCluster, ExtendLease, GetIdentity, Identity, IdentityFile, RecordShards, SealSnapshot, StorageError, limits,
    open::renew_identity, snapshot,
};
use actix::{Actor, AsyncContext, Handler, Message};
use kula_actor::KulaContext;
use kula_clock::{Clock, DirectoryAges, Hlc};
use slog::Logger;
use std::sync::Arc;

pub struct IdentityActor {
    file: IdentityFile,
    hlc: Arc<Hlc>,
    ages: Arc<DirectoryAges>,
    clock: Arc<dyn Clock>,
    log: Logger,
}

impl Message for ExtendLease {
    type Result = ();
}

impl Message for BindCluster {
    type Result = ();
}

impl Message for RecordShards {
    type Result = ();
}

impl Message for GetIdentity {
    type Result = ();
}

impl Message for SealSnapshot {
    type Result = ();
}

impl IdentityActor {
    pub(super) fn new(
        file: IdentityFile,
        hlc: Arc<Hlc>,
        ages: Arc<DirectoryAges>,
        clock: Arc<dyn Clock>,
        log: Logger,
    ) -> Self {
        IdentityActor { file, hlc, ages, clock, log }
    }

    fn extend(&mut self, ctx: &mut KulaContext<Self>) -> Result<(), StorageError> {
        let extended = renew_identity(&mut self.file, &self.hlc, &self.ages, &*self.clock);
        extended.map(|_| ()).inspect_err(|error| self.report(error, ctx))
    }

    /// Fences the node if the error is fatal. Otherwise logs why the lease was not extended.
    fn report(&self, error: &StorageError, ctx: &mut KulaContext<Self>) {
        if error.is_fatal_for_identity() {
            return ctx.fence(format!("the identity could not be stored: {error}"));
        }
        match error {
            StorageError::DiskFull { .. } => {
                slog::warn!(self.log, "the clock's lease was not extended: the disk is full"; "event" => "lease_not_extended");
            }
            StorageError::LeaseLost { cause } | StorageError::Disk(cause) => {
                slog::warn!(self.log, "the clock's lease was not extended"; "event" => "lease_not_extended", "cause" => %cause);
            }
            _ => {}
        }
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        // `extend` has logged the failure or fenced the node. The next tick tries again.
        drop(self.extend(ctx));
        ctx.run_later(self.clock.mono().until_tick(limits::LEASE_CHECK), Self::tick);
    }
}

impl Actor for IdentityActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        // A failure does no harm: the identity then keeps the log's position of its last renewal, a second ago.
        drop(self.file.note_log());
    }
}

kula_actor::supervised!(IdentityActor);

impl Handler<ExtendLease> for IdentityActor {
    type Result = ();

    fn handle(&mut self, message: ExtendLease, ctx: &mut Self::Context) {
        message.reply.send(self.extend(ctx));
    }
}

impl Handler<BindCluster> for IdentityActor {
    type Result = ();

    fn handle(&mut self, BindCluster { cluster, reply }: BindCluster, ctx: &mut Self::Context) {
        let bound = self.file.bind_cluster(cluster).inspect_err(|error| self.report(error, ctx));
        reply.send(bound.map(|()| self.file.identity()));
    }
}

impl Handler<RecordShards> for IdentityActor {
    type Result = ();

    fn handle(&mut self, RecordShards: RecordShards, _ctx: &mut Self::Context) {
        self.file.record_shards();
    }
}

impl Handler<GetIdentity> for IdentityActor {
    type Result = ();

    fn handle(&mut self, message: GetIdentity, _ctx: &mut Self::Context) {
        let identity: Identity = self.file.identity();
        message.reply.send(identity);
    }
}

impl Handler<SealSnapshot> for IdentityActor {
    type Result = ();

    fn handle(&mut self, seal: SealSnapshot, _ctx: &mut Self::Context) {
        let SealSnapshot { id, about, state_files, reply } = seal;
        reply.send(snapshot::seal(&self.file, id, &about, &state_files));
    }
}

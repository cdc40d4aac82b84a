//! Typed changes of the schema, for front ends whose commands are not the JSON of `commands`.

use crate::{Operator, OperatorError, limits};
use futures::future::{BoxFuture, join, try_join_all};
use kula_actor::{ActorRef, MailboxError, Reply};
use kula_catalog::{CatalogActor, CatalogError, Changed, Command, Submit};
use kula_clock::Clock;
use kula_placement::{KeyspaceSettings, Level, Replication, Ring, StagedChange};
use kula_ring::RingChange;
use kula_schema::{Schema, Table, TableChange};
use kula_storage::GetNewest;
use kula_transport::TransportError;
use kula_types::{Name, TableId, Timestamp};
use kula_wire::verbs::status::{AskNewest, Newest};
use std::{sync::Arc, time::Duration};

/// The schema in force, and the ring, which has the replication of its keyspaces.
#[derive(Clone, Debug)]
pub struct Catalog {
    pub schema: Arc<Schema>,
    pub ring: Arc<Ring>,
}

impl Operator {
    pub fn catalog(&self) -> Catalog {
        Catalog { schema: self.parts().schema.load(), ring: self.parts().ring.load() }
    }

    /// Whether a statement is judged by the schema of more than half of the members. Changes that are under way are waited for.
    pub async fn has_schema_of_majority(&self) -> bool {
        // The catalog sees to that itself, unless it is forced.
        if self.parts().registry.tunables().force_changes.get() != Some(true) {
            return true;
        }
        let until = self.clock().mono().after(limits::SCHEMA_MAJORITY_TIMEOUT);
        loop {
            let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
            let others = self.views_of(&ring, &membership).await;
            let own = self.own_view(limits::PART_TIMEOUT).await.schema;
            let agreeing = 1 + others.iter().filter(|view| view.schema == own).count();
            if 2 * agreeing > ring.nodes.len() {
                return true;
            }
            if self.clock().mono() >= until {
                return false;
            }
            tokio::time::sleep(limits::SCHEMA_MAJORITY_PAUSE).await;
        }
    }

    /// Makes a change. Answers when it is durable here and every live node has it.
    ///
    /// A replication that gives keys to other owners is planned and committed at once; its data moves after the answer.
    /// That is refused with `PlanConflict` while data moves, or while other changes are planned.
    /// The box keeps its code out of the optimised callers (ADR 0025).
    pub fn submit(&self, command: Command, timeout: Duration) -> BoxFuture<'_, Result<(), OperatorError>> {
        Box::pin(async move { self.submit_with_warning(command, timeout).await.map(drop) })
    }

    /// As `submit`, with the warning of a forced change that removes data beside absent members.
    pub fn submit_with_warning(
        &self,
        command: Command,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Option<String>, OperatorError>> {
        Box::pin(async move {
            let keyspace = command.emptied_keyspace(&self.parts().schema.load(), self.parts().clock.wall()).cloned();
            let Some(keyspace) = keyspace else { return self.carry_out(command, timeout).await.map(|()| None) };
            // The end of a feed removes no write, and its consumers get an error.
            let keeps_rows = matches!(command, Command::AlterTable { change: TableChange::Options(_), .. });
            let warning = self.remove_from(&keyspace, timeout, self.carry_out(command, timeout)).await?;
            Ok(warning.filter(|_| !keeps_rows))
        })
    }

    async fn carry_out(&self, command: Command, timeout: Duration) -> Result<(), OperatorError> {
        let Catalog { schema, ring } = self.catalog();
        match &command {
            Command::CreateKeyspace { settings, .. } => self.check_datacentres(settings, &[])?,
            Command::AlterKeyspace { name, settings } => {
                return self.replace_settings(name.clone(), settings.clone(), timeout).await;
            }
            Command::AlterTable { change: TableChange::Truncate { .. }, .. } if ring.orders_schema_changes() => {}
            Command::AlterTable { keyspace, name, change: TableChange::Truncate { .. }, .. } => {
                return self.truncate(keyspace, name, timeout).await;
            }
            Command::AlterTable { keyspace, name, change: TableChange::DropColumnsAt(_, at), .. } => {
                let table = schema.resolve(keyspace.as_str(), name.as_str())?;
                self.check_nothing_later(&table, *at, timeout).await?;
            }
            Command::AdvanceSeals { .. } | Command::AwaitGuests { .. } => {
                return Err(OperatorError::Internal { what: "only a round may advance a seal".into() });
            }
            _ => {}
        }
        self.ask_catalog(submitting(command), timeout).await
    }

    /// Starts a new generation of a table before cluster format 8. A node that races with another may start one that exists already,
    /// and learns so from the other members. It then starts the next one.
    async fn truncate(&self, keyspace: &Name, name: &Name, timeout: Duration) -> Result<(), OperatorError> {
        let began = self.parts().clock.wall();
        let once = || {
            let (keyspace, name, change) = (keyspace.clone(), name.clone(), TableChange::Truncate { newest: None });
            self.ask_catalog(submitting(Command::AlterTable { keyspace, name, change, masks: Vec::new() }), timeout)
        };
        once().await?;
        let table = self.parts().schema.load().resolve(keyspace.as_str(), name.as_str())?;
        if table.emptied_at() < Some(began) { once().await } else { Ok(()) }
    }

    /// A drop hides all values of a column, so its timestamp can be honoured only where no value is later.
    async fn check_nothing_later(&self, table: &Table, at: Timestamp, timeout: Duration) -> Result<(), OperatorError> {
        let ring = self.parts().ring.load();
        let is_up = |node| node == self.parts().me || self.is_up(node);
        let groups = ring.settings(&table.keyspace).map(|settings| ring.range_groups(settings)).unwrap_or_default();
        let are_all_up = groups.iter().all(|group| group.holders.have(Level::All, None, &is_up));
        if are_all_up && self.newest_in_cluster(table.id, timeout).await? <= Some(at) {
            return Ok(());
        }
        let accepts = "a drop hides all values of a column, so USING TIMESTAMP needs all nodes of the table up and no later data in it";
        Err(OperatorError::Setting { name: "timestamp", accepts: accepts.into() })
    }

    /// The highest timestamp that a member within reach has in a table.
    async fn newest_in_cluster(&self, table: TableId, timeout: Duration) -> Result<Option<Timestamp>, OperatorError> {
        let timeout = timeout.min(limits::NEWEST_TIMEOUT);
        let (own, others) =
            join(self.own_newest(table, timeout), self.ask_members(&AskNewest { table }, timeout)).await;
        let mut newest = own?;
        for (node, answer) in others {
            match answer {
                Ok(Newest { timestamp }) => newest = newest.max(timestamp),
                Err(TransportError::NotConnected) => {}
                Err(_) if self.is_up(node) => return Err(OperatorError::TimedOut),
                Err(_) => {}
            }
        }
        Ok(newest)
    }

    /// The highest timestamp that this node has in a table.
    pub async fn own_newest(&self, table: TableId, timeout: Duration) -> Result<Option<Timestamp>, OperatorError> {
        let asked = self.parts().storage.shards.iter().map(|shard| async move {
            let (reply, answer) = Reply::pair();
            shard.tell(GetNewest { table, reply })?;
            Ok::<_, OperatorError>(answer.await?)
        });
        let answers = tokio::time::timeout(timeout, try_join_all(asked)).await.map_err(|_| OperatorError::TimedOut)?;
        Ok(answers?.into_iter().max().flatten())
    }

    async fn replace_settings(
        &self,
        name: Name,
        settings: KeyspaceSettings,
        timeout: Duration,
    ) -> Result<(), OperatorError> {
        let ring = self.parts().ring.load();
        self.check_datacentres(&settings, &ring.staged)?;
        let unknown = || OperatorError::UnknownKeyspace { keyspace: name.to_string() };
        let before = ring.settings(&name).ok_or_else(unknown)?;
        let wanted = settings.replication();
        let is_under_way = before.next.as_ref() == Some(&wanted);
        let must_move = !is_under_way && (before.next.is_some() || kula_ring::moves_data(&ring, before, &settings));
        if must_move {
            check_nothing_else_moves(&ring, &name)?;
        }
        let at_once = if must_move || is_under_way { before.replication() } else { wanted.clone() };
        let settings = settings.with_replication(at_once);
        self.ask_catalog(submitting(Command::AlterKeyspace { name: name.clone(), settings }), timeout).await?;
        if must_move { self.commit_replication(name, wanted, timeout).await } else { Ok(()) }
    }

    async fn commit_replication(
        &self,
        keyspace: Name,
        replication: Replication,
        timeout: Duration,
    ) -> Result<(), OperatorError> {
        self.plan_replication(keyspace.clone(), replication, timeout).await?;
        // The commit names the version checked here, so it never includes a change that was planned since.
        let ring = self.parts().ring.load();
        check_nothing_else_moves(&ring, &keyspace)?;
        self.change_ring(RingChange::BeginTransfer { version: ring.version, accepts_loss: false }, timeout).await
    }

    /// Sends a change to the catalog, and waits until every live node has it.
    pub async fn ask_catalog<T: Send + 'static>(
        &self,
        tell: impl FnOnce(&ActorRef<CatalogActor>, Reply<Result<T, CatalogError>>) -> Result<(), MailboxError>,
        timeout: Duration,
    ) -> Result<(), OperatorError> {
        self.change(tell, |_| false, timeout).await.map(drop)
    }
}

pub(crate) fn submitting(
    command: Command,
) -> impl FnOnce(&ActorRef<CatalogActor>, Reply<Result<Changed, CatalogError>>) -> Result<(), MailboxError> {
    |catalog, reply| catalog.tell(Submit { command, reply })
}

/// Refuses to commit a keyspace's replication beside a transfer, or together with changes that an operator has only planned.
fn check_nothing_else_moves(ring: &Ring, name: &Name) -> Result<(), OperatorError> {
    let is_own = |change: &StagedChange| matches!(change, StagedChange::Replicate { keyspace, .. } if keyspace == name);
    let (why, next) = if ring.transfer.is_some() {
        ("data is being moved, and another replication must wait for the end", "kula plan show: how far it is")
    } else if !ring.staged.iter().all(is_own) {
        ("other changes are planned, and would be committed too", "kula plan show: commit or clear them first")
    } else {
        return Ok(());
    };
    Err(OperatorError::PlanConflict { why: why.into(), next: next.into() })
}

//! Applies the guardrails to one request: warns or refuses its client, and tells the operator who that is.

use super::{cluster::Cluster, failure, request::Request};
use crate::{
    guardrails::{Breach, Guardrails, worst},
    modify::PartitionWrite,
    protocol::{ErrorKind, ErrorMessage},
};
use kula_coordinator::ScanPosition;
use kula_operator::codes;
use kula_resources::PartitionLimit;
use kula_schema::Table;
use kula_types::{PartitionKey, Timestamp, Token};
use std::{
    ops::Bound,
    sync::{Arc, PoisonError},
};

impl Request {
    /// As in Cassandra, guardrails do not hold for a superuser.
    fn is_guarded(&self) -> bool {
        self.principal().is_none_or(|role| !role.is_superuser())
    }

    #[inline]
    pub(super) fn guard(&self, check: impl FnOnce(&Guardrails) -> Option<Breach>) -> Result<(), ErrorMessage> {
        match self.shared().guardrails().and_then(|guardrails| check(&guardrails.peek())) {
            Some(breach) if self.is_guarded() => self.report(&breach),
            _ => Ok(()),
        }
    }

    /// Kula's own clients follow every paging state, so they get the largest page that is allowed in place of a refusal.
    pub(super) fn allowed_page_size(&self, asked: Option<u32>) -> Option<u32> {
        let Some(guardrails) = self.shared().guardrails().filter(|_| self.is_of_kula() && self.is_guarded()) else {
            return asked;
        };
        let max = u32::try_from(guardrails.peek().page_size_fail_threshold).ok().filter(|max| *max > 0);
        asked.map(|asked| asked.min(max.unwrap_or(asked)))
    }

    /// The guardrails for a check on another thread; None unless they concern this request's changes.
    pub(super) fn guardrails_of_changes(&self) -> Option<Arc<Guardrails>> {
        Some(self.shared().guardrails()?.load()).filter(|it| it.concern_collections() && self.is_guarded())
    }

    #[cold]
    pub(super) fn report(&self, breach: &Breach) -> Result<(), ErrorMessage> {
        let text = breach.to_string();
        self.note_breach(breach.setting, &text);
        if breach.is_refusal {
            self.is_held_back.set(true);
            self.count_refusal();
            return Err(failure::error(ErrorKind::Invalid, text, &codes::GUARDRAIL));
        }
        self.warn(text);
        Ok(())
    }

    /// As in Cassandra, a blocked partition is blocked for superusers too.
    #[cold]
    fn refuse_partition(&self, limit: &PartitionLimit) -> ErrorMessage {
        self.is_held_back.set(true);
        self.note_breach(limit.setting(), &limit.to_string());
        self.count_refusal();
        match limit.blocks() {
            true => failure::error(ErrorKind::Invalid, limit, &codes::PARTITION_DENIED),
            false => failure::error(ErrorKind::Overloaded, limit, &codes::PARTITION_RATE),
        }
    }

    pub(super) fn count_refusal(&self) {
        self.shared().parts.coordinators.turns().count_refusal(self.sender(), self.table());
    }

    fn note_breach(&self, setting: &'static str, text: &str) {
        let shared = self.shared();
        shared.metrics.count_breach(setting);
        let now = shared.parts.coordinators.clock().mono();
        if shared.guardrail_lines.lock().unwrap_or_else(PoisonError::into_inner).admits(now) {
            slog::warn!(shared.parts.log, "{text}"; "event" => "guardrail", "setting" => setting,
                "role" => self.principal().map(|role| role.name().as_str()), "client" => %self.client());
        }
    }
}

impl Cluster<'_> {
    /// As `Request::guard`. The node's own requests pass.
    #[inline]
    pub(super) fn guard(&self, check: impl FnOnce(&Guardrails) -> Option<Breach>) -> Result<(), ErrorMessage> {
        self.request.map_or(Ok(()), |request| request.guard(check))
    }

    /// Counts a client's request against the limit of its partition.
    #[inline]
    pub(super) fn guard_partition(&self, table: &Table, key: &PartitionKey) -> Result<(), ErrorMessage> {
        let Some(request) = self.request.filter(|_| self.coordinators().has_partition_limits()) else { return Ok(()) };
        let partition = Some((table.id, self.coordinators().ring().peek().token(key)));
        if request.counted_token.get() != partition {
            self.coordinators().admit_partition(table, key).map_err(|limit| request.refuse_partition(&limit))?;
            request.counted_token.set(partition);
        }
        Ok(())
    }

    /// Refuses a client's scan whose tokens include a blocked partition, as Cassandra does.
    pub(super) fn guard_scan(&self, table: &Table, from: &ScanPosition, through: Token) -> Result<(), ErrorMessage> {
        let Some(request) = self.request.filter(|_| self.coordinators().has_partition_limits()) else { return Ok(()) };
        let token = |key| self.coordinators().ring().peek().token(key);
        let first = match from {
            ScanPosition::From(token) => Bound::Included(*token),
            ScanPosition::After(key) => Bound::Excluded(token(key)),
            ScanPosition::Within { key, .. } => Bound::Included(token(key)),
        };
        let guardrails = request.shared().parts.guardrails.load();
        let blocked = guardrails.blocked_among(table, (first, Bound::Included(through)));
        blocked.map_or(Ok(()), |limit| Err(request.refuse_partition(limit)))
    }

    /// Checks the consistency level and all changes of a request, before the first is written.
    pub(super) fn guard_writes(&self, writes: &[PartitionWrite], now: Timestamp) -> Result<(), ErrorMessage> {
        self.guard(|guardrails| {
            let writes = if guardrails.concern_changes() { writes } else { &[] };
            let of_changes = writes.iter().map(|PartitionWrite { table, changes, .. }| {
                guardrails.of_changes(table, changes, self.date_for(table).filter(|_| !table.has_entries()), now)
            });
            worst([guardrails.of_level(self.consistency, true)].into_iter().chain(of_changes))
        })?;
        writes.iter().try_for_each(|write| self.guard_partition(&write.table, &write.key))
    }
}

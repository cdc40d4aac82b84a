//! The statements of all connections, as operators list and stop them (`docs/operate/stop-queries.md`).
//!
//! A long read spends much of its time between two pages, where no connection runs it. So the node remembers its recent pages
//! for the list, and the ids of cancelled reads, whose later pages it refuses.

use super::{
    clients::Client,
    limits,
    running::{Execution, Progress},
    shared::Shared,
    timing,
};
use crate::system::{RowBuilder, SystemRow, VIEWS};
use kula_operator::queries::{
    ClientFilter, CqlQueries, NodeDisconnects, NodeQueries, QueryId, QueryReport, QueryState,
};
use kula_types::{Map, Mono, span::micros};
use std::{
    cmp::Reverse,
    collections::VecDeque,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The node's memory of reads with several pages.
#[derive(Default)]
pub struct PagedReads(Mutex<Paged>);

#[derive(Default)]
struct Paged {
    /// The last page of each read, in two generations of at most `limits::PAGED_READS_MAX`. The older one is dropped whole.
    newer: Map<QueryId, ServedPage>,
    older: Map<QueryId, ServedPage>,
    /// The last `limits::CANCELLED_READS_MAX` ids, the oldest first.
    cancelled: VecDeque<QueryId>,
}

struct ServedPage {
    /// The report as of the page's end.
    report: QueryReport,
    at: Mono,
}

impl Paged {
    /// The present report of a read, unless its page is too old to show. A cancelled read counts as ended.
    fn as_of(&self, ServedPage { report, at }: &ServedPage, now: Mono) -> Option<QueryReport> {
        (now.since(*at) < limits::BETWEEN_PAGES_SHOWN).then(|| QueryReport {
            age_us: report.age_us.saturating_add(micros(now.since(*at))),
            state: if self.cancelled.contains(&report.id) { QueryState::Ended } else { report.state },
            ..report.clone()
        })
    }
}

impl PagedReads {
    pub fn is_cancelled(&self, id: QueryId) -> bool {
        self.paged().cancelled.contains(&id)
    }

    fn cancel(&self, id: QueryId) {
        let mut paged = self.paged();
        paged.cancelled.retain(|known| *known != id);
        if paged.cancelled.len() >= limits::CANCELLED_READS_MAX {
            paged.cancelled.pop_front();
        }
        paged.cancelled.push_back(id);
    }

    fn note(&self, report: QueryReport, at: Mono) {
        let mut paged = self.paged();
        if paged.newer.len() >= limits::PAGED_READS_MAX {
            paged.older = mem::take(&mut paged.newer);
        }
        paged.older.remove(&report.id);
        paged.newer.insert(report.id, ServedPage { report, at });
    }

    /// The reads of which this node has served a page lately.
    fn recent(&self, now: Mono) -> Vec<QueryReport> {
        let paged = self.paged();
        paged.newer.values().chain(paged.older.values()).filter_map(|page| paged.as_of(page, now)).collect()
    }

    fn recent_one(&self, id: QueryId, now: Mono) -> Option<QueryReport> {
        let paged = self.paged();
        paged.as_of(paged.newer.get(&id).or_else(|| paged.older.get(&id))?, now)
    }

    fn paged(&self) -> MutexGuard<'_, Paged> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    pub fn progress(&self, execution: &Execution) -> Progress {
        let clock = self.parts.coordinators.clock();
        execution.progress(clock.mono(), clock.wall())
    }

    /// Remembers the end of a later page of a long read. Short reads would flood the list, and many clients never ask for a
    /// second page.
    pub fn note_page(&self, client: &Client, execution: &Execution, has_next: bool) {
        let clock = self.parts.coordinators.clock();
        // An end is noted from a lower age on, because the node that noted the page before has another clock.
        let age_min = if has_next { limits::PAGED_AGE_MIN } else { limits::PAGED_AGE_MIN / 2 };
        if self.progress(execution).began.saturating_add(age_min) <= clock.wall() {
            let state = if has_next { QueryState::BetweenPages } else { QueryState::Ended };
            self.paged.note(QueryReport { state, ..self.report(client, execution) }, clock.mono());
        }
    }

    fn report(&self, client: &Client, execution: &Execution) -> QueryReport {
        let (Progress { id, began, pages }, address) = (self.progress(execution), client.address());
        let age_us = self.parts.coordinators.clock().wall().micros().saturating_sub(began.micros());
        QueryReport {
            id,
            statement: timing::text_of(&execution.statement, execution.is_batch).to_string(),
            is_write: execution.statement.modification().is_some(),
            role: client.role.get().cloned(),
            address: address.ip().to_canonical(),
            port: address.port(),
            age_us: age_us.try_into().unwrap_or(0),
            page: pages,
            state: QueryState::Running,
        }
    }

    /// The oldest `count_max` requests that this node is running, and the number of all.
    fn running(&self, count_max: usize) -> (Vec<QueryReport>, usize) {
        let (clock, clients, mut running) = (self.parts.coordinators.clock(), self.clients.all(), Vec::new());
        let (now, wall) = (clock.mono(), clock.wall());
        for client in &clients {
            running.extend(client.running.executions().into_iter().map(|execution| (client, execution)));
        }
        // Only the texts that are shown are made, because an overloaded node runs thousands of statements.
        running.sort_by_key(|(_, execution)| execution.progress(now, wall).began);
        (running.iter().take(count_max).map(|(client, it)| self.report(client, it)).collect(), running.len())
    }

    /// The oldest `count_max` running requests, as many reads between two pages, and all long reads that have just ended.
    fn queries(&self, count_max: usize) -> NodeQueries {
        let ((mut queries, running), now) = (self.running(count_max), self.parts.coordinators.clock().mono());
        let (ended, mut paused): (Vec<_>, Vec<_>) =
            self.paged.recent(now).into_iter().partition(|report| report.state == QueryState::Ended);
        let omitted = (running.saturating_sub(count_max) + paused.len().saturating_sub(count_max)) as u64;
        paused.sort_by_key(|report| Reverse(report.age_us));
        queries.extend(paused.into_iter().take(count_max));
        NodeQueries { queries, omitted, ended: ended.iter().map(|report| (report.id, report.page)).collect() }
    }

    /// The rows of `system_views.queries`, which has only the requests that this node is running, as in Cassandra.
    pub fn query_rows(&self) -> Vec<SystemRow> {
        let row = |report: QueryReport| {
            RowBuilder::new(VIEWS, "queries")
                .text("thread_id", &report.id.to_string())
                .inet("address", report.address)
                .int("port", report.port.into())
                .count("queued_micros", 0)
                .count("running_micros", report.age_us)
                .text("task", &report.statement)
                .optional_text("username", report.role)
                .finish()
        };
        let (mut reports, _) = self.running(limits::QUERY_ROWS_MAX);
        // A driver that hedges may have sent one page twice.
        reports.sort_by_key(|report| report.id);
        reports.dedup_by_key(|report| report.id);
        reports.into_iter().map(row).collect()
    }
}

/// The operator's access to the statements and their connections.
pub struct Queries {
    /// The operator, which `Shared` holds, holds this value in turn.
    pub shared: std::sync::Weak<Shared>,
    pub server: crate::connection::Closer,
}

impl CqlQueries for Queries {
    fn list(&self, count_max: usize) -> NodeQueries {
        self.shared.upgrade().map(|shared| shared.queries(count_max)).unwrap_or_default()
    }

    fn cancel(&self, id: QueryId) -> Option<QueryReport> {
        let shared = self.shared.upgrade()?;
        let served = shared.paged.recent_one(id, shared.parts.coordinators.clock().mono());
        // A page that begins meanwhile is in a connection's list before it looks for its id here, so it meets one of the two.
        shared.paged.cancel(id);
        let cancel = |client: &Arc<Client>| Some(shared.report(client, &client.running.cancel(Some(id))?));
        shared.clients.all().iter().filter_map(cancel).chain(served).max_by_key(|report| (report.page, report.state))
    }

    fn disconnect(&self, filter: &ClientFilter) -> NodeDisconnects {
        let Some(shared) = self.shared.upgrade() else { return NodeDisconnects::default() };
        let (mut clients, mut pages) =
            (shared.clients.all(), shared.paged.recent(shared.parts.coordinators.clock().mono()));
        clients.retain(|client| filter.matches(client.address(), client.role.get().map(String::as_str)));
        pages.retain(|it| {
            it.state != QueryState::Ended && filter.matches((it.address, it.port).into(), it.role.as_deref())
        });
        let running =
            clients.iter().flat_map(|client| client.running.executions()).filter_map(|it| Some(it.earlier?.id));
        let reads = running.chain(pages.iter().map(|it| it.id)).take(kula_operator::limits::QUERIES_MAX).collect();
        NodeDisconnects { reads, closed: self.server.close(&clients.iter().map(|client| client.address()).collect()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_pages_is_bounded_and_keeps_a_read_that_goes_on() {
        let (paged, now) = (PagedReads::default(), Mono::default());
        let page = |id: usize| QueryReport {
            id: QueryId::of(id as u64),
            statement: String::new(),
            is_write: false,
            role: None,
            address: [10, 0, 0, 1].into(),
            port: 1,
            age_us: 0,
            page: 2,
            state: QueryState::BetweenPages,
        };
        for id in 1..10 * limits::PAGED_READS_MAX {
            paged.note(page(if id % 100 == 0 { 0 } else { id }), now);
            paged.cancel(page(id).id);
        }
        let recent = paged.recent(now);
        assert!(recent.len() <= 2 * limits::PAGED_READS_MAX && recent.contains(&page(0)));
        assert_eq!(paged.recent_one(page(0).id, now), Some(page(0)));
        assert_eq!(paged.paged().cancelled.len(), limits::CANCELLED_READS_MAX);
        paged.cancel(page(0).id);
        assert!(paged.is_cancelled(page(0).id) && !paged.recent(now).contains(&page(0)));
        assert!(paged.recent(now.after(limits::BETWEEN_PAGES_SHOWN)).is_empty());
    }
}

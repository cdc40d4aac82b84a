//! Counts the log's events that are worth an alert (`docs/reference/events.md`), so that Prometheus can raise one without reading the log.

use kula_actor::Registry;
use slog::{Drain, KV, Level, OwnedKVList, Record};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// `deploy/prometheus/alerts.yml` has a rule for each.
const EVENTS: [&str; 44] = [
    "accept_failed",
    "actor_failed",
    "anti_entropy_repaired",
    "anti_entropy_unfinished",
    "audit_failed",
    "audit_file_deleted",
    "audit_stdout_lost",
    "backup_failed",
    "certificate_expires",
    "certificates_refused",
    "change_log_broken",
    "change_log_unread",
    "connections_full",
    "cut_off",
    "damaged",
    "escalated",
    "filters_full",
    "flush_waits",
    "hints_kept",
    "hints_not_kept",
    "incomplete",
    "index_unusable",
    "late_write",
    "lease_ran_out",
    "log_full",
    "loss_accepted",
    "mailbox",
    "many_sstables",
    "not_encrypted",
    "peer_down",
    "peer_refused",
    "refused_by_cluster",
    "roles_nearly_full",
    "roles_not_stored",
    "scrubbed",
    "seal_voided",
    "settings_not_stored",
    "state_mended",
    "table_cut",
    "table_damaged",
    "table_left_alone",
    "table_mended",
    "votes_lost",
    "votes_wait",
];

/// By event: the lines since the counts were last published.
pub struct EventCounts([AtomicU64; EVENTS.len()]);

impl Default for EventCounts {
    fn default() -> Self {
        EventCounts([const { AtomicU64::new(0) }; EVENTS.len()])
    }
}

impl EventCounts {
    pub fn publish(&self, registry: &Registry) {
        for (event, count) in EVENTS.iter().zip(&self.0) {
            let help = "Lines of the log with an event that is worth an alert";
            registry.counter("kula_log_events", help, &[("event", event)]).inc_by(count.swap(0, Relaxed));
        }
    }
}

/// Counts lines before the log's level or its queue can drop them.
pub struct Counted<D>(pub D, pub Arc<EventCounts>);

impl<D: Drain> Drain for Counted<D> {
    type Ok = D::Ok;
    type Err = D::Err;

    fn log(&self, record: &Record, values: &OwnedKVList) -> Result<D::Ok, D::Err> {
        let mut found = FoundEvent(None);
        if record.level().is_at_least(Level::Info)
            && record.kv().serialize(record, &mut found).is_ok()
            && let Some(event) = found.0
            // A busy mailbox has a line at the level INFO all the time.
            && (EVENTS[event] != "mailbox" || record.level().is_at_least(Level::Warning))
        {
            self.1.0[event].fetch_add(1, Relaxed);
        }
        self.0.log(record, values)
    }
}

/// The position of a line's event in `EVENTS`.
struct FoundEvent(Option<usize>);

impl slog::Serializer for FoundEvent {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments) -> slog::Result {
        if key == "event" {
            self.0 = EVENTS.binary_search(&value.to_string().as_str()).ok();
        }
        Ok(())
    }

    fn emit_serde(&mut self, _: slog::Key, _: &dyn slog::SerdeValue) -> slog::Result {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The audit, and events that say that something is well again, or that the node ends, which Prometheus sees by itself.
    const WITHOUT_COUNT: [&str; 11] = [
        "votes_restored",
        "audit",
        "peer_up",
        "welcome_again",
        "hints_drained",
        "whole",
        "certificates_loaded",
        "table_taken_back",
        "fenced",
        "gave_up",
        "failed",
    ];

    #[test]
    fn each_event_that_is_worth_an_alert_is_counted_and_has_a_rule() {
        let (page, rules) =
            (include_str!("../../../docs/reference/events.md"), include_str!("../../../deploy/prometheus/alerts.yml"));
        let table = page.split("## Events worth an alert\n").nth(1).unwrap().split("\n\n").next().unwrap();
        let first_columns = table.lines().filter_map(|row| row.split('|').nth(1));
        let mut listed: Vec<&str> = first_columns.flat_map(|events| events.split('`').skip(1).step_by(2)).collect();
        listed.retain(|event| !WITHOUT_COUNT.contains(event));
        listed.sort_unstable();
        assert_eq!(listed, EVENTS);
        for event in EVENTS {
            assert!(rules.split(['"', '|']).any(|word| word == event), "no rule for {event}");
        }
    }

    #[test]
    fn only_lines_with_such_an_event_are_counted() {
        let (counts, registry) = (Arc::<EventCounts>::default(), Registry::new());
        let log = slog::Logger::root(Counted(slog::Discard, Arc::clone(&counts)), slog::o!());
        slog::warn!(log, "down"; "event" => "peer_down", "peer" => "n2");
        slog::info!(log, "busy"; "event" => "mailbox");
        slog::info!(log, "up"; "event" => "peer_up");
        counts.publish(&registry);
        counts.publish(&registry);
        let metrics = registry.render_metrics();
        let counted: Vec<_> =
            metrics.lines().filter(|line| line.starts_with("kula_log") && !line.ends_with(" 0")).collect();
        assert_eq!(counted, ["kula_log_events_total{event=\"peer_down\"} 1"]);
    }
}

//! Exhaustive searches of the protocol in `src/write/`: two writes of one LWW key, on three replicas at QUORUM.
//!
//! No step is forced and every state is judged, so the searches include a pause or crash of any node at any step. Replicas
//! are durable, the ring is fixed, and records do not expire. `--nocapture` shows counts and traces.

mod attempt;
mod replica;
mod scenario;
mod search;
mod world;

use scenario::{
    Change::{self, Delete, Put},
    Kind::{self, ClientTimestamp, Keyed, Unkeyed},
    Reads, Rule, Scenario, Start, Write,
};
use search::{Outcome, search};
use world::Violation;

const CHANGES: [[Change; 2]; 3] = [[Put, Put], [Put, Delete], [Delete, Put]];

fn assert_safe(scenario: Scenario) {
    match search(&scenario) {
        Outcome::Safe { state_count, judged_count } => {
            println!("{state_count} states, {judged_count} of them after a later write");
            assert!(judged_count > 0, "no later write is acknowledged in {scenario:?}");
        }
        Outcome::Violated { violation, trace } => panic!("{violation:?} in {scenario:?}{trace}"),
    }
}

fn assert_violated(scenario: Scenario, expected: Violation) {
    let Outcome::Violated { violation, trace } = search(&scenario) else { panic!("no violation in {scenario:?}") };
    println!("{violation:?} without {:?}{trace}", scenario.removed_rules);
    assert_eq!(violation, expected);
}

/// The clocks give ties, and a gap into which a raised write fits.
fn single(kind: Kind, change: Change) -> Write {
    Write { kind, change, start: Start::AnyTime, attempt_count: 1, clocks: &[1, 3] }
}

fn retried(change: Change) -> Write {
    Write { attempt_count: 2, ..single(Keyed, change) }
}

/// The slowest clock leaves the order to the protocol alone.
fn later(kind: Kind, change: Change) -> Write {
    Write { start: Start::AfterOther, clocks: &[1], ..single(kind, change) }
}

/// The later write has the lower ids, so it loses ties.
fn retry(change: Change, later: Write) -> Scenario {
    Scenario::of([later, retried(change)])
}

/// Both clocks are slow. The attempts still get equal or different timestamps, since one may read the other's announcement.
fn slow_retry(change: Change, later: Write) -> Scenario {
    Scenario::of([later, Write { clocks: &[1], ..retried(change) }])
}

fn retry_after_crash(change: Change) -> Scenario {
    Scenario { attempts_overlap: false, ..slow_retry(change, later(Unkeyed, Put)) }
}

fn shown_retry(change: Change) -> Scenario {
    Scenario { reads: Reads::Showing, ..slow_retry(change, later(Unkeyed, Put)) }
}

fn retry_across_round(change: Change) -> Scenario {
    Scenario { reads: Reads::Showing, round: Some(1), ..retry_after_crash(change) }
}

fn after_future_data(write: Write) -> Scenario {
    Scenario::of([write, Write { clocks: &[3], ..single(ClientTimestamp, Put) }])
}

mod safe {
    use super::*;

    #[test]
    fn two_overlapping_writes_with_hints() {
        for kinds in [[Unkeyed, Unkeyed], [Unkeyed, Keyed], [Keyed, Keyed]] {
            for changes in CHANGES {
                let writes = [single(kinds[0], changes[0]), single(kinds[1], changes[1])];
                assert_safe(Scenario { has_hints: true, ..Scenario::of(writes) });
            }
        }
    }

    #[test]
    fn future_data_with_hints_and_read_repair() {
        for kind in [Unkeyed, Keyed] {
            for change in [Put, Delete] {
                assert_safe(Scenario {
                    has_hints: true,
                    reads: Reads::Stepwise,
                    ..after_future_data(later(kind, change))
                });
            }
        }
    }

    #[test]
    fn a_retry_beside_future_data() {
        assert_safe(after_future_data(retried(Put)));
    }

    #[test]
    fn a_retry_and_a_later_write() {
        for [first, second] in CHANGES {
            assert_safe(retry(first, later(Unkeyed, second)));
            assert_safe(slow_retry(first, later(Keyed, second)));
        }
    }

    #[test]
    fn a_retry_with_hints() {
        assert_safe(Scenario { has_hints: true, ..retry_after_crash(Put) });
    }

    #[test]
    fn a_retry_of_a_shown_write() {
        assert_safe(shown_retry(Put));
        assert_safe(shown_retry(Delete));
    }

    #[test]
    fn a_retry_across_a_seal_round() {
        assert_safe(retry_across_round(Delete));
    }
}

#[test]
#[ignore = "millions of states"]
fn overlapping_attempts_with_hints_or_readers() {
    for change in [Put, Delete] {
        let scenario = retry(change, later(Unkeyed, Put));
        assert_safe(Scenario { has_hints: true, ..slow_retry(change, later(Unkeyed, Put)) });
        assert_safe(Scenario { reads: Reads::Showing, ..scenario });
        assert_safe(Scenario { reads: Reads::Stepwise, ..retry_after_crash(change) });
    }
}

mod needed {
    use super::*;

    #[test]
    fn objection() {
        assert_violated(after_future_data(later(Unkeyed, Put)).without(&[Rule::Objection]), Violation::Order);
    }

    #[test]
    fn read_highest() {
        assert_violated(after_future_data(later(Keyed, Put)).without(&[Rule::ReadHighest]), Violation::Order);
    }

    #[test]
    fn announcement_before_search() {
        assert_violated(slow_retry(Put, later(Unkeyed, Put)).without(&[Rule::AnnounceBeforeSearch]), Violation::Once);
    }

    #[test]
    fn announcements_outrank_later_writes() {
        for kind in [Unkeyed, Keyed] {
            assert_violated(retry(Put, later(kind, Put)).without(&[Rule::AnnouncementsOutrank]), Violation::Once);
        }
    }

    #[test]
    fn lowest_announced_timestamp() {
        let scenario = Scenario { attempts_overlap: false, ..shown_retry(Delete) };
        assert_violated(scenario.without(&[Rule::LowestAnnounced]), Violation::Once);
    }

    /// The lowest announcement stands in for the record until a seal round passes it.
    #[test]
    fn repeating_a_record_only_if_announcements_are_not_used() {
        let scenario = slow_retry(Put, later(Unkeyed, Put));
        assert_safe(scenario.without(&[Rule::RepeatRecord]));
        assert_safe(scenario.without(&[Rule::LowestAnnounced]));
        assert_violated(scenario.without(&[Rule::RepeatRecord, Rule::LowestAnnounced]), Violation::Once);
        let scenario = Scenario { reads: Reads::None, ..retry_across_round(Put) };
        assert_safe(scenario.without(&[Rule::OutdatedIsUnknown]));
        assert_violated(scenario.without(&[Rule::RepeatRecord, Rule::OutdatedIsUnknown]), Violation::Once);
    }

    #[test]
    fn an_outdated_announcement_is_unknown() {
        assert_violated(retry_across_round(Delete).without(&[Rule::OutdatedIsUnknown]), Violation::Once);
    }
}

/// Two attempts may write at two timestamps, and a write that neither invariant binds may lie between them.
#[test]
fn readers_may_see_a_keyed_write_before_and_after_another() {
    assert_violated(Scenario { reads: Reads::Unbounded, ..shown_retry(Put) }, Violation::ShownAgain);
}

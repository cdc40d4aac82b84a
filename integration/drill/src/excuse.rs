//! The time for which the lost log of a node that stays a member counts against a feed (`docs/reference/change-logs.md`, "Gaps").
//!
//! That time ends once the feed has read 65 seconds beyond the moment at which it noticed the loss. Times are in microseconds.

const COUNTS_FOR: i64 = 65_000_000;
/// The time after which a feed that reads has heard from a node that has returned.
const NOTICED_WITHIN: i64 = 10_000_000;

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Excuse {
    #[default]
    None,
    /// The cause lasted until this time. A feed that is stopped notices it only when it resumes.
    Caused(i64),
    /// The feed has noticed the cause by this time.
    Noticed(i64),
}

impl Excuse {
    pub fn holds(self) -> bool {
        self != Excuse::None
    }

    pub fn take_mark(&mut self, complete_until: i64, arrived: i64) {
        *self = match *self {
            Excuse::Caused(at) if complete_until > at + NOTICED_WITHIN => Excuse::Noticed(arrived),
            Excuse::Noticed(at) if complete_until > at + COUNTS_FOR => Excuse::None,
            Excuse::None | Excuse::Caused(_) | Excuse::Noticed(_) => *self,
        };
    }
}

#[test]
fn an_excuse_ends_when_the_feed_has_read_65_seconds_beyond_noticing_its_cause() {
    let holds_after = |marks: &[(i64, i64)]| {
        let mut excuse = Excuse::Caused(0);
        marks.iter().for_each(|(until, arrived)| excuse.take_mark(until * 1_000_000, arrived * 1_000_000));
        excuse.holds()
    };
    assert!(holds_after(&[(11, 12), (77, 78)]) && !holds_after(&[(11, 12), (78, 79)]));
    assert!(holds_after(&[(11, 12), (20, 500)]), "the feed is behind");
    assert!(holds_after(&[(500, 501), (502, 503)]), "the feed was stopped");
}

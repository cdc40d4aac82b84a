//! Clients whose request timestamps are off the cluster's time. Each node gossips its last few, and a status names them. Pure.

use kula_gossip::{FactKey, Membership};
use kula_types::{
    Timestamp,
    span::{in_words, micros},
};
use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

/// Largest difference that passes in silence: more than synchronised clocks and ordinary queues cause.
pub const OFF_MAX: Duration = Duration::from_secs(2);
/// Largest lag that may come from a client's queues and retries. A larger one is reported at once.
const QUEUE_MAX: Duration = Duration::from_secs(60);
/// Time and number of late writes from which their smallest lag counts as the error of a clock.
const LATE_FOR: Duration = Duration::from_secs(10);
const LATE_WRITES_MIN: u32 = 3;
/// Time for which one punctual write proves a connection's clock right.
const TRUSTED_FOR: Duration = Duration::from_secs(300);
/// Interval between two warnings on one connection.
pub const WARN_EVERY: Duration = Duration::from_secs(60);
/// Time after its last warning for which a status names a client.
const NAMED_FOR: Duration = Duration::from_secs(300);
/// Clients in one fact. Each takes an address of 16 bytes and two timestamps.
const CLIENTS_MAX: usize = 8;
const CLIENT_BYTES: usize = 32;

/// A request whose timestamp was off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WrongClock {
    client: IpAddr,
    given: Timestamp,
    /// The cluster's time at the request.
    now: Timestamp,
}

impl WrongClock {
    pub fn find(client: IpAddr, given: Timestamp, now: Timestamp) -> Option<WrongClock> {
        let found = WrongClock { client: client.to_canonical(), given, now };
        (found.off_micros() > micros(OFF_MAX)).then_some(found)
    }

    fn off_micros(&self) -> u64 {
        self.given.micros().abs_diff(self.now.micros())
    }

    /// The fact that names this client, and the latest other ones of `fact`.
    pub fn added_to(self, fact: &[u8]) -> Vec<u8> {
        let all = [self].into_iter().chain(decode(fact).filter(|other| other.client != self.client));
        all.take(CLIENTS_MAX).flat_map(WrongClock::encode).collect()
    }

    fn encode(self) -> Vec<u8> {
        let address = match self.client {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        [&address.octets()[..], &self.given.micros().to_le_bytes(), &self.now.micros().to_le_bytes()].concat()
    }
}

/// Judges the clock of one connection by its smallest lag, because waiting only ever adds to a lag.
#[derive(Clone, Copy, Debug, Default)]
pub struct LagWatch {
    /// The cluster's time at the last write that was not off.
    punctual_at: Option<Timestamp>,
    late: Option<LateWrites>,
}

/// The writes of a connection since its last punctual one, or its last finding.
#[derive(Clone, Copy, Debug)]
struct LateWrites {
    since: Timestamp,
    count: u32,
    least: WrongClock,
}

impl LagWatch {
    /// Notes a write whose timestamp is not off. `now` is the cluster's time.
    pub fn punctual(&mut self, now: Timestamp) {
        *self = LagWatch { punctual_at: Some(now), late: None };
    }

    /// Notes a write whose timestamp is off. Returns the clock's error once waiting cannot explain it.
    pub fn off(&mut self, wrong: WrongClock) -> Option<WrongClock> {
        if wrong.given > wrong.now || wrong.off_micros() > micros(QUEUE_MAX) {
            return Some(wrong);
        }
        let late = self.late.get_or_insert(LateWrites { since: wrong.now, count: 0, least: wrong });
        late.count = late.count.saturating_add(1);
        late.least = std::cmp::min_by_key(late.least, wrong, WrongClock::off_micros);
        let is_trusted = self.punctual_at.is_some_and(|at| at.saturating_add(TRUSTED_FOR) > wrong.now);
        if is_trusted || late.count < LATE_WRITES_MIN || late.since.saturating_add(LATE_FOR) > wrong.now {
            return None;
        }
        // A status names a client by the time of its finding, so the smallest lag is dated now.
        let lag = self.late.take()?.least.off_micros();
        let given = Timestamp::from_micros(wrong.now.micros().saturating_sub_unsigned(lag)).ok()?;
        Some(WrongClock { given, ..wrong })
    }
}

fn decode(fact: &[u8]) -> impl Iterator<Item = WrongClock> {
    fact.chunks_exact(CLIENT_BYTES).filter_map(|bytes| {
        let timestamp = |at: usize| Timestamp::from_micros(i64::from_le_bytes(*bytes[at..].first_chunk()?)).ok();
        WrongClock::find(Ipv6Addr::from(*bytes.first_chunk::<16>()?).into(), timestamp(16)?, timestamp(24)?)
    })
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} sends timestamps ", self.client)?;
        match self.given.check_unit() {
            Err(error) => write!(f, "in {}, not microseconds", error.unit)?,
            Ok(()) => {
                let way = if self.given > self.now { "ahead of" } else { "behind" };
                write!(f, "{} {way} the cluster's time", in_words(self.off_micros() / 1_000, " "))?;
            }
        }
        write!(f, "; they are stored as given ({})", crate::codes::CLIENT_CLOCK_OFF.code)
    }
}

/// One sentence for each client that some node has warned lately.
pub(crate) fn warnings(membership: &Membership, now: Timestamp) -> Vec<String> {
    let facts = membership.nodes.values().filter_map(|view| view.facts.get(&FactKey::CLIENT_CLOCKS));
    let mut recent: Vec<WrongClock> =
        facts.flat_map(|fact| decode(fact)).filter(|it| it.now.saturating_add(NAMED_FOR) > now).collect();
    recent.sort_by_key(|wrong| wrong.now);
    let latest: BTreeMap<IpAddr, WrongClock> = recent.into_iter().map(|wrong| (wrong.client, wrong)).collect();
    latest.values().map(WrongClock::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000_000_000;

    fn find(host: u8, given: i64) -> Option<WrongClock> {
        WrongClock::find(
            [192, 0, 2, host].into(),
            Timestamp::from_micros(given).unwrap(),
            Timestamp::from_micros(NOW).unwrap(),
        )
    }

    #[test]
    fn a_warning_names_the_client_and_what_is_wrong() {
        assert_eq!([find(1, NOW - 2_000_000), find(1, NOW + 2_000_000)], [None, None]);
        for (given, words) in [
            (NOW / 1_000, "in milliseconds"),
            (NOW - 3_000_000, "3 s behind"),
            (i64::MAX, "ahead of"),
            (i64::MIN + 1, "behind"),
        ] {
            let warning = find(1, given).unwrap().to_string();
            assert!(warning.starts_with("client 192.0.2.1 ") && warning.contains(words), "{warning}");
        }
    }

    /// The seconds at which a connection's writes lead to a finding, and the lag in it. A write is a second and a lag.
    fn findings(writes: &[(i64, i64)]) -> Vec<(i64, u64)> {
        let (mut watch, at) =
            (LagWatch::default(), |second: i64| Timestamp::from_micros(NOW + second * 1_000_000).unwrap());
        let judged = writes.iter().filter_map(|&(second, lag)| {
            let Some(wrong) = WrongClock::find([192, 0, 2, 1].into(), at(second - lag), at(second)) else {
                watch.punctual(at(second));
                return None;
            };
            Some((second, watch.off(wrong)?.off_micros() / 1_000_000))
        });
        judged.collect()
    }

    #[test]
    fn a_busy_client_is_not_told_that_its_clock_is_wrong() {
        assert_eq!(
            findings(&[(0, 0), (6, 5), (20, 9), (90, 30), (200, 4), (290, 1), (400, 5), (420, 5), (440, 5)]),
            []
        );
        assert_eq!(findings(&[(0, 5), (1, 5), (2, 6), (3, 0), (30, 5)]), []);
    }

    #[test]
    fn a_wrong_clock_is_reported_with_its_smallest_lag() {
        assert_eq!(findings(&[(0, 9), (5, 5), (9, 7), (11, 20)]), [(11, 5)]);
        assert_eq!(findings(&[(0, 0), (100, 8), (200, 6), (250, 7), (301, 9)]), [(301, 6)]);
        assert_eq!(findings(&[(0, 0), (1, -3), (2, 61)]), [(1, 3), (2, 61)]);
    }

    #[test]
    fn a_fact_has_the_latest_clients_once_each_and_fits_gossip() {
        let fact = (1..=20).chain([19]).fold(Vec::new(), |fact, host| find(host, 5).unwrap().added_to(&fact));
        assert!(decode(&fact).eq([19, 20, 18, 17, 16, 15, 14, 13].map(|host| find(host, 5).unwrap())));
        assert!(fact.len() <= kula_gossip::limits::FACT_BYTES_MAX);
    }
}

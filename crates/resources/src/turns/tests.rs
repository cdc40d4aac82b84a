//! Clients against the queue and a node that serves its requests in the order of their turns.

use super::*;
use crate::limits::{IDLE_TICKS_MAX, TURNS_DEFAULT, WINDOW_TICKS};
use std::collections::VecDeque;

const BUDGET: usize = 64;
const _: () = assert!(TURNS_DEFAULT == BUDGET as u64);

fn sender(role: &str, weight: u64, host: u8) -> Sender {
    Sender { role: Some(role.into()), weight, address: [10, 0, 0, host].into() }
}

fn demand(table: u8, kind: Kind, cost: u64) -> Demand {
    Demand { table: Some(TableId([table; 16])), kind, level: Consistency::Quorum, cost: Some(cost) }
}

fn has_turn(turn: &mut Turn<'_>) -> bool {
    if let Some(amount) = turn.grant.as_mut().and_then(|grant| grant.try_recv().ok()) {
        (turn.place, turn.grant) = (Place::Holds(amount), None);
    }
    !turn.must_wait()
}

fn flood<'a>(turns: &'a Turns, sender: &Sender, demand: Demand, count: usize) -> Vec<Turn<'a>> {
    (0..count).map(|_| turns.join(sender.clone(), demand)).collect()
}

fn running(open: &mut [Turn<'_>]) -> usize {
    open.iter_mut().map(has_turn).filter(|runs| *runs).count()
}

fn shared() -> Turns {
    let turns = Turns::default();
    turns.note_shared_elsewhere();
    turns
}

/// Each client keeps so many requests open. Returns the cost that each has been served.
fn shares(clients: &[(Sender, Demand, usize)]) -> Vec<f64> {
    let (turns, mut served, mut node) = (shared(), vec![0.0; clients.len()], VecDeque::new());
    let mut open = Vec::from_iter(clients.iter().map(|it| VecDeque::from(flood(&turns, &it.0, it.1, it.2))));
    for _ in 0..30_000 {
        for (at, open) in open.iter_mut().enumerate() {
            while let Some(turn) = open.pop_front_if(has_turn) {
                node.push_back((at, turn));
            }
        }
        let (at, turn) = node.pop_front().unwrap();
        served[at] += turn.cost as f64;
        drop(turn);
        open[at].push_back(turns.join(clients[at].0.clone(), clients[at].1));
    }
    served
}

#[track_caller]
fn assert_ratio(one: f64, other: f64, ratio: f64) {
    assert!((one / other / ratio - 1.0).abs() < 0.1, "{one} and {other}");
}

// Promise: P24
#[test]
fn roles_share_the_work_by_weight_whatever_their_requests_and_addresses() {
    for (small, large) in [(1, 1), (1, 9), (9, 1), (600, 600), (3, 200), (200, 3)] {
        let served = shares(&[
            (sender("batch", 1, 1), demand(1, Kind::Write, small), 500),
            (sender("batch", 1, 2), demand(1, Kind::Scan, small), 100),
            (sender("shop", 4, 3), demand(1, Kind::Read, large), 200),
        ]);
        assert_ratio(served[2], served[0] + served[1], 4.0);
        assert_ratio(served[0], served[1], 1.0);
    }
}

#[test]
fn equal_clients_get_equal_work_however_many_they_are_and_however_few_requests_each_has_open() {
    for (count, cost, of_first) in [(5, 600, 1), (12, 40, 1), (12, 40, 4), (100, 1, 1), (100, 1, 50)] {
        for has_own_role in [false, true] {
            let client = |host: u8| {
                let role = if has_own_role { host.to_string() } else { "app".into() };
                (sender(&role, 1, host), demand(1, Kind::Scan, cost), if host == 0 { of_first } else { 1 })
            };
            let served = shares(&Vec::from_iter((0..count).map(client)));
            served[1..].iter().for_each(|own| assert_ratio(*own, served[1], 1.0));
            assert!((0.9..2.0).contains(&(served[0] / served[1])), "{served:?}");
        }
    }
}

// Promise: P24
#[test]
fn a_light_client_or_table_never_waits_for_requests_that_hang() {
    let (heavy, write) = (sender("app", 1, 1), demand(1, Kind::Write, 1));
    for (light, of_light) in [
        (sender("other", 1, 1), write),
        (sender("app", 1, 2), write),
        (heavy.clone(), demand(2, Kind::Write, 1)),
        (heavy.clone(), demand(1, Kind::Read, 1)),
    ] {
        let turns = shared();
        let mut hanging = flood(&turns, &heavy, write, 1_000);
        let mut own = flood(&turns, &light, of_light, BUDGET);
        assert_eq!((running(&mut hanging), running(&mut own)), (BUDGET, BUDGET / 2));
        own.drain(..3);
        assert_eq!((running(&mut hanging), running(&mut own)), (BUDGET, BUDGET / 2));
    }
}

#[test]
fn a_client_that_is_alone_runs_many_more_requests_by_key() {
    let (turns, heavy) = (Turns::default(), sender("app", 1, 1));
    let of = |kind| running(&mut flood(&turns, &heavy, demand(1, kind, 1_000), 1_000));
    assert_eq!([Kind::Write, Kind::Read, Kind::Scan].map(of), [768, 768, 6]);
    drop(turns.join(sender("app", 1, 2), demand(1, Kind::Read, 1)));
    let mut open = flood(&turns, &heavy, demand(1, Kind::Write, 1), 1_000);
    for _ in 0..IDLE_TICKS_MAX {
        turns.tick(Mono::default(), false);
        assert_eq!(running(&mut open), BUDGET);
    }
    turns.tick(Mono::default(), false);
    assert_eq!(running(&mut open), BUDGET + 512);
}

#[test]
fn reads_are_estimated_by_their_last_answers_and_far_ones_hold_less() {
    let (turns, client) = (shared(), sender("app", 1, 1));
    let read = Demand { cost: None, ..demand(1, Kind::Read, 0) };
    let at_once = |demand| running(&mut flood(&turns, &client, demand, 1_000));
    turns.join(client.clone(), read).note_cost(16);
    assert_eq!(at_once(read), BUDGET / 16);
    (0..5).for_each(|_| turns.join(client.clone(), read).note_cost(1));
    turns.tick(Mono::default(), true);
    assert_eq!([read, Demand { level: Consistency::LocalQuorum, ..read }].map(at_once), [8 * BUDGET, BUDGET]);
}

#[test]
fn requests_that_end_in_any_order_leave_nothing_behind_and_none_waits_beside_an_idle_node() {
    for seed in 1..200u64 {
        let (turns, mut open, mut state) = (Turns::default(), Vec::new(), seed);
        let mut draw = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % below
        };
        for step in 0..1_000 {
            match draw(20) {
                0 => turns.tick(Mono::default(), draw(2) == 0),
                1 => turns.set_budget([0, 5, 64, u64::MAX][draw(4)]),
                2 => turns.count_refusal(sender("refused", 1, 1), None),
                3..12 if step < 700 => {
                    let sender = sender(["a", "b"][draw(2)], [0, 1, 4, u64::MAX][draw(4)], [1, 2, 3][draw(3)]);
                    let kind = [Kind::Read, Kind::Write, Kind::Scan, Kind::Search][draw(4)];
                    open.push(turns.join(sender, demand([1, 2][draw(2)], kind, 1 << draw(12))));
                }
                _ if !open.is_empty() => drop(open.swap_remove(draw(open.len()))),
                _ => {}
            }
            if draw(4) == 0 {
                assert!(open.is_empty() || running(&mut open) > 0, "seed {seed}");
            }
        }
        drop(open);
        (0..=IDLE_TICKS_MAX).for_each(|_| turns.tick(Mono::default(), false));
        assert!(turns.queue().is_empty(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_runs_out_is_a_refusal_in_the_clients_counts() {
    let (turns, client, second) = (shared(), sender("app", 1, 1), Duration::from_secs(1));
    let mut open = flood(&turns, &client, demand(1, Kind::Write, 32), 3);
    assert_eq!(open[2].wait(second).await.unwrap_err().load, Load::Late);
    drop(open);
    let counts = Counts { requests: 3, cost: 64, waited: second, refused: 1, overloaded: 1 };
    assert_eq!(turns.loads(Mono::default()).0[0].counts, counts);
}

#[test]
fn the_counts_cover_between_one_and_two_windows() {
    let (turns, window) = (Turns::default(), u64::from(WINDOW_TICKS));
    for second in 1..5 * window {
        let now = Mono::from_millis(second * 1_000);
        turns.tick(now, false);
        drop(turns.join(sender("app", 1, 1), demand(1, Kind::Read, 1)));
        let (loads, span) = turns.loads(now.after(Duration::from_secs(1)));
        assert_eq!(loads[0].counts.requests, span.as_secs());
        assert!((second.min(window)..=2 * window).contains(&span.as_secs()), "{span:?} at {second}");
    }
}

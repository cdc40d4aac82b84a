//! Tests of the rules of accounts.

use super::*;
use crate::limits::SMALL_BYTES;
use futures::FutureExt;

const MIB: usize = 1 << 20;

fn node(mebibytes: usize) -> Memory {
    let total = mebibytes * MIB;
    Memory::new(&MemoryPlan { total, storage: total * 2 / 5, coordinator: total / 8, is_coordinator_set: false })
}

fn fill(account: &Account, bytes: usize) -> Vec<Grant> {
    std::iter::from_fn(|| account.take(bytes).ok()).collect()
}

fn is_idle(memory: &Memory) -> bool {
    memory.report().iter().all(|account| account.held == 0)
}

// Promise: P9
#[test]
fn large_messages_are_refused_before_small_ones_and_every_account_keeps_its_guaranteed_part() {
    let memory = node(1_024);
    let large: Vec<_> = memory.all().iter().map(|account| fill(account, MIB)).collect();
    assert!(large.iter().all(|grants| grants.len() >= 3), "the last account has its guaranteed part");
    let small: Vec<_> = memory.all().iter().map(|account| fill(account, SMALL_BYTES)).collect();
    assert!(small[0].len() * SMALL_BYTES > 14 * MIB && small.iter().all(|grants| grants.len() * SMALL_BYTES > 3 * MIB));
    let held: usize = memory.all().iter().map(|account| account.held()).sum();
    assert!(held <= (1_024 * 3 / 5 - 96) / 2 * MIB + MIB, "{held}");
    assert_eq!(&*memory.reads.take(MIB).unwrap_err().what, "storage/reads");
    assert!(fill(&memory.proposers, 1_000).len() > 10_000, "the smallest messages are refused last");
    drop((large, small));
    assert!(is_idle(&memory));
}

#[test]
fn a_message_beyond_all_limits_goes_alone_and_leaves_small_ones_their_room() {
    let memory = node(256);
    let mut alone = memory.reads.take(100 * MIB).unwrap();
    assert!(alone.grow(100 * MIB).is_ok(), "a row may lie in several SSTables");
    assert!(memory.reads.take(MIB).is_err() && memory.replica_answers.take(MIB).is_ok());
    assert!(fill(&memory.cql_requests, SMALL_BYTES).len() * SMALL_BYTES > MIB);
    assert_eq!(memory.reads.refusals(), 1);
}

// Promise: P9
#[test]
fn a_process_that_nears_its_memory_lends_nothing_to_large_messages_until_it_has_shrunk() {
    let memory = node(512);
    let taken = [300, 360, 400, 5_000, 300].map(|resident| {
        memory.set_resident(resident * MIB);
        assert!(fill(&memory.cql_requests, SMALL_BYTES).len() > 100);
        fill(&memory.reads, MIB).len()
    });
    assert_eq!(taken, [36, 21, 1, 1, 36]);
    let reads_a_large_row = |resident: usize| {
        memory.set_resident(resident * MIB);
        memory.reads.take(32 * MIB).is_ok()
    };
    let busy = fill(&memory.coordinator, SMALL_BYTES);
    assert_eq!([380, 390].map(reads_a_large_row), [true, false]);
    drop(busy);
    assert!(reads_a_large_row(5_000), "an idle node reads any row");
}

#[test]
fn a_steady_stream_of_large_messages_does_not_keep_out_one_that_exceeds_the_account() {
    let account = Account::separate("reads", 10 * MIB);
    let _stream = [(); 5].map(|()| account.take(MIB).unwrap());
    let _oversized = account.take(100 * MIB).unwrap();
    assert!(account.take(100 * MIB).is_err() && account.take(6 * MIB).is_err());
}

#[test]
fn a_grant_that_grows_becomes_large_and_keeps_its_bytes_if_it_is_refused() {
    let account = Account::separate("pages", MIB);
    let (_other, mut page) = (account.take(MIB / 4 * 3).unwrap(), account.take(100).unwrap());
    assert!(page.grow(MIB).is_err() && page.bytes() == 100);
    page.grow(SMALL_BYTES).unwrap();
    assert_eq!([Size::Small, Size::Large].map(|size| account.held_by(size)), [0, MIB / 4 * 3 + SMALL_BYTES + 100]);
}

// Promise: P24
#[test]
fn a_client_waits_for_its_own_share_without_holding_up_others_who_wait_in_line() {
    let all = Account::separate("all", 8 * MIB);
    let [one, two, three, four] = [(); 4].map(|()| all.share(&"client".into(), usize::MAX));
    let first = one.take(4 * MIB).unwrap();
    assert_eq!(&*one.take(MIB).unwrap_err().what, "client");
    let mut more = Box::pin(one.wait(MIB));
    assert!(more.as_mut().now_or_never().is_none());
    let _second = two.wait(3 * MIB).now_or_never().unwrap();
    let (mut earlier, mut later) = (Box::pin(three.wait(3 * MIB)), Box::pin(four.wait(MIB)));
    assert!(
        earlier.as_mut().now_or_never().is_none() && later.as_mut().now_or_never().is_none(),
        "it does not overtake"
    );
    drop(first);
    let grants = [earlier, later, more].map(|waiting| waiting.now_or_never().unwrap());
    assert_eq!((grants.map(|grant| grant.bytes()), all.refusals()), ([3 * MIB, MIB, MIB], 1));
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the counts must hold on real threads")]
fn the_counts_return_to_zero_after_threads_have_crossed_the_guaranteed_part_in_any_order() {
    let memory = node(256);
    let work = |seed: usize| {
        let (share, mut held) = (memory.cql_answers.share(&"client".into(), usize::MAX), [const { None }; 5]);
        (0..20_000).for_each(|turn| held[turn % 5] = share.take((turn * 7_919 + seed) % (4 * SMALL_BYTES)).ok());
        drop(held);
    };
    std::thread::scope(|threads| (0..4).for_each(|seed| drop(threads.spawn(move || work(seed)))));
    let room = memory.pool.bytes_max() - memory.pool.bytes_max() / 8;
    assert!(
        is_idle(&memory) && memory.pool.has_room(Size::Small, room) && !memory.pool.has_room(Size::Small, room + 1)
    );
}

#[test]
fn bytes_hold_their_grant_until_their_last_slice_is_dropped() {
    let account = Account::separate("answers", MIB);
    let slice = account.take(1_000).unwrap().attach(vec![7; 1_000].into()).slice(..1);
    assert_eq!((slice[0], account.held()), (7, 1_000));
    drop(slice);
    assert_eq!(account.held(), 0);
}

// Promise: P9
#[test]
fn the_node_takes_four_copies_of_an_oversized_message_and_a_request_waits_for_a_fifth() {
    let memory = node(256);
    memory.set_resident(memory.total());
    let stages = [&memory.cql_pages, &memory.coordinator, &memory.reads, &memory.replica_answers];
    let mut copies = Vec::from(stages.map(|account| account.take(100 * MIB).unwrap()));
    assert!(memory.all().iter().all(|account| account.take(100 * MIB).is_err() && account.take(1_000).is_ok()));
    assert!(memory.cql_answers.take(2 * MIB).is_ok(), "a smaller message of the same request passes");
    let mut request = Box::pin(memory.cql_requests.clone().wait(100 * MIB));
    assert!(request.as_mut().now_or_never().is_none());
    copies.pop();
    assert!(request.now_or_never().is_some(), "the end of a message in another account wakes it");
}

#[test]
fn a_name_opens_one_account_whose_buffers_yield_to_each_other_and_to_messages() {
    let memory = node(512);
    let mut buffer = Buffer::new(&memory.open("job"));
    assert_eq!([8, 64, 64].map(|wanted| buffer.fit(2..=wanted, MIB)), [8, 26, 26]);
    let other = Buffer::new(&memory.open("job"));
    assert_eq!(buffer.fit(2..=64, MIB), 13);
    let messages = fill(&memory.open("cql/answers"), MIB);
    assert_eq!((memory.cql_answers.held(), buffer.fit(2..=64, MIB)), (36 * MIB, 2));
    let reported = memory.report().into_iter().filter(|it| &*it.name == "job").map(|it| it.held);
    assert_eq!(Vec::from_iter(reported), [2 * MIB]);
    drop((buffer, other, messages));
    assert!(is_idle(&memory));
}

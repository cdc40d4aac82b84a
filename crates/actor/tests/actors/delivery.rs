//! The bound and the meter of a mailbox, and fairness between actors.

use crate::house::*;
use futures::{FutureExt, future::join_all};
use kula_actor::{ActorThread, MailboxError, OnPanic, Registry, Strategy, Subscriber, limits};
use kula_types::Overload;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[test]
fn ten_thousand_clones_get_exactly_the_bound_accepted() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        let answers: Vec<_> = (0..10_000).map(|_| handle.clone().tell(Add(1))).collect();
        assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 1_000);
        let refused = MailboxError::Overloaded(Overload::count(&"a".into(), 1_000, 1_000));
        assert!(answers.iter().skip(1_000).all(|answer| *answer == Err(refused.clone())));
        assert_eq!((handle.stats().depth(), handle.stats().shed()), (1_000, 9_000));
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        settle().await;
        assert_eq!((handle.stats().depth(), handle.ask(Add(0)).await), (0, Ok(1_000)));
        tree.stop().await.unwrap();
    });
}

// Promise: P9
#[test]
fn the_bound_is_exact_between_threads() {
    let story = Story::default();
    let (handle, spec) = worker(&Registry::new(), "a", &story);
    let accepted = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let handle = handle.clone();
            scope.spawn(|| {
                let handle = handle;
                accepted.fetch_add((0..2_500).filter(|_| handle.clone().tell(Add(1)).is_ok()).count(), Relaxed);
            });
        }
    });
    assert_eq!((accepted.load(Relaxed), handle.stats().depth(), handle.stats().shed()), (1_000, 1_000, 9_000));
    // Dropping a child that never ran closes its mailbox.
    drop(spec);
    assert_eq!(handle.tell(Add(1)), Err(MailboxError::Closed { path: "a".into() }));
}

#[test]
fn a_refused_message_can_be_had_back_and_forced_ones_pass() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        (0..1_000).for_each(|_| handle.tell(Add(1)).unwrap());
        assert_eq!(handle.try_tell(Add(7)).map_err(|refused| refused.message.0), Err(7));
        assert!(matches!(handle.ask(Add(7)).await, Err(MailboxError::Overloaded(_))));
        handle.tell_forced(Add(10)).unwrap();
        let sum = handle.ask_forced(Add(0));
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        assert_eq!(sum.await, Ok(1_010));
        assert_eq!(handle.stats().depth(), 0);
        tree.stop().await.unwrap();
    });
}

#[test]
fn a_dropped_ask_is_skipped_and_still_counted_out() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        drop(handle.ask(Add(5)));
        let kept = handle.ask(Add(1));
        drop(handle.ask(Add(50)));
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        assert_eq!(kept.await, Ok(1));
        settle().await;
        assert_eq!((handle.stats().depth(), handle.stats().skipped(), handle.stats().taken()), (0, 2, 3));
        tree.stop().await.unwrap();
    });
}

#[test]
fn an_event_through_a_subscriber_keeps_the_meter_right() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        let subscriber: Subscriber<Say> = Subscriber::from(&handle);
        for _ in 0..1_000 {
            subscriber.clone().publish(Say("heard")).unwrap();
        }
        assert!(matches!(subscriber.publish(Say("heard")), Err(MailboxError::Overloaded(_))));
        subscriber.publish_forced(Say("heard past the bound")).unwrap();
        assert_eq!((handle.stats().depth(), handle.stats().shed()), (1_001, 1));
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        settle().await;
        assert_eq!((handle.stats().depth(), handle.stats().taken()), (0, 1_001));
        assert_eq!(story.take().last().unwrap(), "a heard past the bound");
        tree.stop().await.unwrap();
        assert_eq!(subscriber.publish(Say("too late")), Err(MailboxError::Closed { path: "a".into() }));
    });
}

#[test]
fn a_message_that_bypasses_the_actor_ref_does_not_upset_the_meter() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        let address = handle.ask(Address).await.unwrap();
        address.do_send(Say("past the handle"));
        address.send(Say("past the handle")).await.unwrap();
        assert_eq!((handle.stats().depth(), handle.stats().taken()), (0, 3));
        tree.stop().await.unwrap();
    });
}

#[test]
fn a_burst_is_one_batch_and_costs_one_wake() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        settle().await;
        let polls = handle.stats().polls();
        (0..100).for_each(|_| handle.tell(Batch).unwrap());
        settle().await;
        assert_eq!(handle.ask(Batches).await, Ok(vec![100]));
        assert_eq!(handle.stats().polls() - polls, 2, "one wake for the burst, one for the question");
        (0..100).for_each(|_| handle.tell(Batch).unwrap());
        (0..600).for_each(|_| handle.tell(Add(1)).unwrap());
        settle().await;
        assert_eq!(handle.ask(Batches).await, Ok(vec![100, 100]), "only who asked gets an end of batch");
        tree.stop().await.unwrap();
    });
}

#[test]
fn an_end_of_batch_waits_for_no_more_than_one_turn() {
    paused(async {
        let story = Story::default();
        let (handle, spec) = worker(&Registry::new(), "a", &story);
        (0..600).for_each(|_| handle.tell(Batch).unwrap());
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        settle().await;
        let turn = u64::from(limits::HANDLED_PER_POLL);
        assert_eq!(handle.ask(Batches).await, Ok(vec![turn, turn, 600 - 2 * turn]));
        tree.stop().await.unwrap();
    });
}

#[test]
fn a_full_mailbox_does_not_starve_its_siblings() {
    paused(async {
        let (registry, story) = (Registry::new(), Story::default());
        let (hog, hog_spec) = worker(&registry, "hog", &story);
        let (polite, polite_spec) = worker(&registry, "polite", &story);
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(hog_spec);
        root.add(polite_spec);
        let tree = Tree::run(root);
        settle().await;
        story.take();
        (0..1_000).for_each(|_| hog.tell(Say("is busy")).unwrap());
        polite.ask(Say("had its turn")).await.unwrap();
        settle().await;
        let told = story.take();
        let turn = usize::try_from(limits::HANDLED_PER_POLL).unwrap();
        assert_eq!(told.iter().position(|line| line == "polite had its turn"), Some(turn));
        assert_eq!(told.len(), 1_001);
        tree.stop().await.unwrap();
    });
}

/// A shard that read a wide partition kept the links of its thread from their sockets for minutes.
#[test]
fn slow_messages_do_not_keep_the_thread_from_its_timers_and_sockets() {
    in_system(async {
        let (handle, spec) = worker(&Registry::new(), "slow", &Story::default());
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        handle.ask(Add(0)).await.unwrap();
        (0..40).for_each(|_| handle.tell(Toil(limits::TURN_MAX)).unwrap());
        tokio::time::sleep(limits::TURN_MAX).await;
        assert!(handle.stats().depth() > 0, "the timer fired only when the mailbox was empty");
        tree.stop().await.unwrap();
    });
}

#[test]
fn an_answer_comes_back_across_threads() {
    in_system(async {
        let arbiter = actix::Arbiter::new();
        let (registry, story) = (Registry::new(), Story::default());
        let thread = ActorThread::Arbiter(arbiter.handle());
        let (handle, spec) = worker_at(&registry, "a", &story, OnPanic::Restart, thread);
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        let sums = join_all((0..500).map(|_| handle.ask(Add(1)))).await;
        assert_eq!(sums.last(), Some(&Ok(500)));
        tree.stop().await.unwrap();
        assert_eq!(handle.ask(Add(1)).now_or_never(), Some(Err(MailboxError::Closed { path: "a".into() })));
        arbiter.stop();
        arbiter.join().unwrap();
    });
}

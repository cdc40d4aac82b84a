//! An operator taps and restarts actors.

use crate::house::*;
use kula_actor::{ActorThread, OnPanic, Registry, RestartError, Strategy, Tap, limits::TAP_MESSAGES_MAX};
use std::time::Duration;

#[test]
fn a_tap_times_every_message_counts_those_it_missed_and_ends_with_the_actor() {
    paused(async {
        let (handle, spec) = worker(&Registry::new(), "a", &Story::default());
        let mut tap = Tap::new(handle.stats().clone());
        handle.tell(Say("secret")).unwrap();
        let sum = handle.ask(Add(1));
        tokio::time::advance(Duration::from_secs(3)).await;
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        let tree = Tree::run(root);
        sum.await.unwrap();
        let page = tap.read().unwrap();
        let seen: Vec<_> = page.items.iter().map(|it| (&*it.kind, it.wait.unwrap().as_secs(), it.depth)).collect();
        assert_eq!(seen, [("Say", 3, 1), ("Add", 3, 0)]);

        handle.stats().restart().await.unwrap();
        (0..TAP_MESSAGES_MAX + 7).for_each(|_| handle.tell(Add(1)).unwrap());
        settle().await;
        tree.stop().await.unwrap();
        let page = tap.read().unwrap();
        assert_eq!((page.dropped, page.items.len()), (7, TAP_MESSAGES_MAX));
        assert!(tap.read().is_none());
    });
}

#[test]
fn restarts_by_an_operator_keep_the_mailbox_spare_data_and_never_end_the_tree() {
    paused(async {
        let (registry, story) = (Registry::new(), Story::default());
        let (handle, spec) = worker(&registry, "a", &story);
        let (data, data_spec) = worker_at(&registry, "data", &story, OnPanic::Fence, ActorThread::Local);
        let mut root = supervisor("root", Strategy::OneForOne);
        root.add(spec);
        root.add(data_spec);
        let tree = Tree::run(root);
        settle().await;
        story.take();
        assert_eq!(data.stats().restart().await, Err(RestartError::OwnsData));
        for _ in 0..10 {
            let queued = handle.ask(Add(1));
            let both = futures::future::join(handle.stats().restart(), handle.stats().restart()).await;
            assert_eq!(both, (Ok(()), Err(RestartError::NotRunning)));
            assert_eq!(queued.await, Ok(1));
            assert_eq!(story.take(), ["a stopping", "a stopped", "a started"]);
        }
        assert!(handle.ask(Poison).await.is_err());
        assert_eq!(handle.stats().restart().await, Err(RestartError::NotRunning));
        assert_eq!(handle.ask(Add(2)).await, Ok(2), "the supervisor still restarts it");
        assert_eq!(handle.stats().restarts(), 11);
        tree.stop().await.unwrap();
        assert_eq!(handle.stats().restart().await, Err(RestartError::NotRunning));
    });
}

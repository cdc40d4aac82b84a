//! Clients that take more than their part, and others beside them.

use crate::house::{error, house, house_within, query, roomy, row};
use kula_cql::{
    connection::{Bounds, limits},
    protocol::{Compression, EnvelopeEncoder, ErrorKind, Request, Version},
};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};

// Promise: P24
#[test]
fn a_client_that_sends_and_never_reads_is_cut_off_and_others_are_served() {
    house(roomy(), |house| {
        Box::pin(async move {
            let (mut deaf, began) = (house.connect(Version::V4, None).await, Instant::now());
            let mut sent = 0;
            while timeout(Duration::from_secs(1), deaf.send(0, &query("bytes 1000")))
                .await
                .is_ok_and(|sent| sent.is_ok())
            {
                sent += 1;
            }
            let answers_max = 2 * (limits::OUTPUT_BYTES + limits::READ_BYTES) / 20;
            assert!(sent < answers_max, "{sent} requests were taken although nobody read the answers");
            assert_eq!(house.connect(Version::V4, None).await.query("echo hello").await, row(b"hello"));
            sleep(limits::ANSWER_GAP_MAX).await;
            assert!(deaf.pipe.write_all(b"more").await.is_err(), "cut off");
            assert!(began.elapsed() < 2 * limits::ANSWER_GAP_MAX);
        })
    });
}

// Promise: P24
#[test]
fn answers_that_nobody_reads_take_a_bounded_part_of_the_memory() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            let page_bytes = 16 << 20;
            let pages = kula_resources::limits::ANSWER_BYTES_MAX / page_bytes + 3;
            for stream in 0..i16::try_from(pages).unwrap() {
                client.send(stream, &query("hold")).await.unwrap();
            }
            while house.service.asked.load(Relaxed) < pages {
                tokio::task::yield_now().await;
            }
            let page = vec![1; page_bytes];
            for reply in house.service.held.lock().unwrap().drain(..) {
                reply.send(row(&page).into());
            }
            let mut refused = 0;
            for _ in 0..pages {
                let (_, response) = client.receive().await.unwrap();
                if response.message != row(&page) {
                    assert_eq!(error(response.message).0, ErrorKind::Overloaded);
                    refused += 1;
                }
            }
            assert!(refused >= 3, "{refused}");
            assert_eq!(client.query("bytes 1000000").await, row(&vec![7; 1_000_000]), "what is read makes room");
        })
    });
}

// Promise: P24
#[test]
fn one_connection_too_many_is_told_so() {
    house(Bounds { all: 9, per_client: Some(1) }, |house| {
        Box::pin(async move {
            let mut first = house.connect(Version::V5, None).await;
            let mut second = house.dial("10.0.0.1").await;
            let (kind, text) = error(second.ask(Request::Options).await);
            assert_eq!(kind, ErrorKind::Overloaded);
            assert!(text.contains("listen.connections_per_client"), "{text}");
            assert!(second.receive().await.is_none());
            house.dial("10.0.0.2").await.start(None).await;
            assert_eq!(first.query("echo hello").await, row(b"hello"));
            drop(first);
            sleep(Duration::from_millis(1)).await;
            house.connect(Version::V5, None).await;
        })
    });
}

#[test]
fn whoever_is_silent_in_the_middle_of_something_is_cut_off() {
    house(roomy(), |house| {
        Box::pin(async move {
            let (mut silent, began) = (house.dial("10.0.0.1").await, Instant::now());
            assert!(silent.receive().await.is_none());
            assert_eq!(began.elapsed().as_secs(), limits::STARTUP_TIME_MAX.as_secs());

            let (mut halting, began) = (house.connect(Version::V4, None).await, Instant::now());
            halting.pipe.write_all(&[4, 0, 0, 1, 7, 0, 1, 0, 0, 1, 2, 3]).await.unwrap();
            assert!(halting.receive().await.is_none());
            assert_eq!(began.elapsed().as_secs(), limits::MESSAGE_GAP_MAX.as_secs());

            let (mut idle, began) = (house.connect(Version::V4, None).await, Instant::now());
            sleep(limits::IDLE_TIME_MAX / 2).await;
            assert_eq!(idle.query("echo hello").await, row(b"hello"));
            assert!(idle.receive().await.is_none());
            assert_eq!(began.elapsed().as_secs(), limits::IDLE_TIME_MAX.as_secs() * 3 / 2);
        })
    });
}

#[test]
fn a_wait_for_this_node_does_not_count_as_the_clients() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V4, None).await;
            let (requests, mut encoder) = (400, EnvelopeEncoder::default());
            (0..requests).for_each(|_| query("bytes 1000").put(Version::V4, 0, &mut encoder));
            // Behind them is the first half of an OPTIONS. The node reads no further while its answers wait.
            client.pipe.write_all(&[&encoder.take()[..], &[4, 0, 0, 1]].concat()).await.unwrap();
            for answer in 0..requests {
                if answer % 10 == 0 && answer < 40 {
                    sleep(limits::MESSAGE_GAP_MAX / 2).await;
                }
                client.receive().await.unwrap();
            }
            sleep(Duration::from_secs(1)).await;
            client.pipe.write_all(&[5, 0, 0, 0, 0]).await.unwrap();
            assert_eq!(client.receive().await.unwrap().0, 1);
        })
    });
}

#[test]
fn a_damaged_segment_is_the_last_of_its_connection_alone() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, Some(Compression::Lz4)).await;
            let mut other = house.connect(Version::V5, Some(Compression::Lz4)).await;
            client.pipe.write_all(&[7; 100]).await.unwrap();
            let (kind, text) = error(client.receive().await.unwrap().1.message);
            assert_eq!(kind, ErrorKind::Protocol);
            assert!(text.contains("checksum"), "{text}");
            assert!(client.receive().await.is_none());
            assert_eq!(other.query("echo hello").await, row(b"hello"));
        })
    });
}

#[test]
fn a_panic_ends_its_connection_alone() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            let mut others = Vec::new();
            for _ in 0..3 {
                others.push(house.connect(Version::V5, None).await);
            }
            client.send(1, &query("unknown order")).await.unwrap();
            assert!(client.receive().await.is_none());
            for other in &mut others {
                assert_eq!(other.query("echo hello").await, row(b"hello"));
            }
        })
    });
}

// Promise: P24
#[test]
fn a_client_that_stops_reading_while_it_waits_for_memory_holds_up_no_other() {
    house_within(1 << 20, roomy(), |house| {
        Box::pin(async move {
            let large = |verb: &str, bytes| format!("{verb} {}", "x".repeat(bytes));
            let [mut first, mut slow, mut other] =
                [house.dial("10.0.0.1").await, house.dial("10.0.0.2").await, house.dial("10.0.0.3").await];
            for client in [&mut first, &mut slow, &mut other] {
                client.start(None).await;
            }
            first.send(0, &query(&large("hold", 800_000))).await.unwrap();
            slow.send(0, &query("hold")).await.unwrap();
            assert!(timeout(Duration::from_secs(1), slow.send(1, &query(&large("hold", 400_000)))).await.is_err());
            let mut held = std::mem::take(&mut *house.service.held.lock().unwrap());
            held.pop().unwrap().send(row(&vec![7; 400_000]).into());
            sleep(Duration::from_millis(100)).await;
            held.pop().unwrap().send(row(b"done").into());
            let answer = timeout(Duration::from_secs(1), other.query(&large("echo", 100_000))).await;
            assert_eq!(answer.unwrap(), row(&[b'x'; 100_000]));
        })
    });
}

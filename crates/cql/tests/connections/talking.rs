//! A driver's behaviour: it agrees on a version, sends many requests at once, and listens to events.

use crate::house::{error, house, query, roomy, row};
use kula_actor::Reply;
use kula_cql::{
    connection::limits,
    protocol::{
        Compression, ErrorKind, Event, EventKind, Message, QueryResult, Request, Response, SchemaTarget, Version,
    },
};
use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

fn options_of(message: Message) -> Vec<(String, Vec<String>)> {
    let Message::Supported(options) = message else { panic!("{message:?}") };
    options
}

#[test]
fn a_driver_tries_versions_until_one_is_spoken() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.dial("10.0.0.1").await;
            // OPTIONS of a version that only another database speaks.
            client.pipe.write_all(&[0x42, 0, 0, 0, 5, 0, 0, 0, 0]).await.unwrap();
            let (kind, text) = error(client.receive().await.unwrap().1.message);
            assert_eq!(kind, ErrorKind::Protocol);
            assert!(text.starts_with("Invalid or unsupported protocol version (66)"), "{text}");
            assert!(client.receive().await.is_none(), "the connection is closed");

            let mut client = house.dial("10.0.0.1").await;
            let options = options_of(client.ask(Request::Options).await);
            let of = |name: &str| options.iter().find(|(option, _)| option == name).unwrap().1.clone();
            assert_eq!(of("PROTOCOL_VERSIONS"), ["3/v3", "4/v4", "5/v5"]);
            assert_eq!(of("COMPRESSION"), ["snappy", "lz4"]);
            client.start(None).await;
            assert_eq!(client.query("echo hello").await, row(b"hello"));
            assert_eq!(options_of(client.ask(Request::Options).await), options, "also as a heartbeat");
        })
    });
}

#[test]
fn every_version_talks_in_every_compression_it_knows() {
    house(roomy(), |house| {
        Box::pin(async move {
            let long = "many times ".repeat(30_000);
            for version in Version::ALL {
                for compression in [None, Some(Compression::Lz4), Some(Compression::Snappy)] {
                    if compression.is_some_and(|compression| !compression.is_spoken_in(version)) {
                        let mut client = house.dial("10.0.0.1").await;
                        let options = vec![("COMPRESSION".into(), "snappy".into())];
                        assert_eq!(error(client.ask(Request::Startup(options)).await).0, ErrorKind::Protocol);
                        client.start(None).await;
                        continue;
                    }
                    let mut client = house.connect(version, compression).await;
                    assert_eq!(client.query(&format!("echo {long}")).await, row(long.as_bytes()));
                    assert_eq!(client.query("echo short").await, row(b"short"));
                }
            }
        })
    });
}

#[test]
fn a_connection_remembers_its_keyspace() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            assert_eq!(client.query("where").await, row(b"nowhere"));
            assert_eq!(client.query("use shop").await, Message::Result(QueryResult::KeyspaceSet("shop".into())));
            assert_eq!(client.query("where").await, row(b"shop"));
            assert_eq!(house.connect(Version::V5, None).await.query("where").await, row(b"nowhere"));
        })
    });
}

#[test]
fn thousands_of_requests_wait_on_one_connection_and_are_answered_in_any_order() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V4, None).await;
            for stream in 0..=i16::MAX {
                client.send(stream, &query("hold")).await.unwrap();
            }
            client.send(0, &query("echo one more")).await.unwrap();
            assert!(timeout(Duration::from_secs(1), client.receive()).await.is_err(), "it waits for an answer before");
            let held: Vec<Reply<Response>> = house.service.held.lock().unwrap().drain(..).rev().collect();
            assert_eq!(held.len(), limits::STREAMS_MAX);
            held.into_iter().for_each(|reply| reply.send(row(b"").into()));
            for stream in (0..=i16::MAX).rev() {
                assert_eq!(client.receive().await, Some((stream, row(b"").into())));
            }
            assert_eq!(client.receive().await, Some((0, row(b"one more").into())));
        })
    });
}

#[test]
fn whoever_registered_sees_an_event_before_the_answer_that_it_belongs_to() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            let mut other = house.connect(Version::V4, None).await;
            let kinds = |kind| Request::Register([kind].into_iter().collect());
            assert_eq!(client.ask(kinds(EventKind::Schema)).await, Message::Ready);
            assert_eq!(other.ask(kinds(EventKind::Topology)).await, Message::Ready);
            client.send(3, &query("create shop")).await.unwrap();
            let (stream, event) = client.receive().await.unwrap();
            let Message::Event(Event::Schema(change)) = event.message else { panic!("{event:?}") };
            assert_eq!((stream, &*change.keyspace, &change.target), (-1, "shop", &SchemaTarget::Keyspace));
            let answer = Message::Result(QueryResult::SchemaChanged(change));
            assert_eq!(client.receive().await, Some((3, answer.into())));
            assert_eq!(other.query("echo quiet").await, row(b"quiet"), "no event came before");
        })
    });
}

/// Stops a node that holds one request, and lets its client send another if `has_late_request`.
fn stop_with_an_open_request(has_late_request: bool) {
    house(roomy(), move |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            let mut idle = house.connect(Version::V5, None).await;
            client.send(1, &query("hold")).await.unwrap();
            while house.service.asked.load(Relaxed) == 0 {
                tokio::task::yield_now().await;
            }
            house.stop();
            assert!(idle.receive().await.is_none());
            if has_late_request {
                client.send(2, &query("echo late")).await.unwrap();
                let (stream, response) = client.receive().await.unwrap();
                assert_eq!((stream, error(response.message).0), (2, ErrorKind::Bootstrapping));
            }
            assert_eq!(house.service.asked.load(Relaxed), 1);
            let reply: Reply<Response> = house.service.held.lock().unwrap().pop().unwrap();
            reply.send(row(b"in time").into());
            assert_eq!(client.receive().await, Some((1, row(b"in time").into())));
            assert!(client.receive().await.is_none());
            house.stopped().await;
        })
    });
}

#[test]
fn a_stop_answers_what_is_open_and_takes_nothing_new() {
    stop_with_an_open_request(false);
}

#[test]
fn a_request_that_comes_during_a_stop_gets_the_error_that_drivers_retry() {
    stop_with_an_open_request(true);
}

#[test]
fn a_lost_answer_is_an_error_that_promises_nothing() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V5, None).await;
            let (kind, text) = error(client.query("drop").await);
            assert_eq!(kind, ErrorKind::Server);
            assert!(text.contains("unknown"), "{text}");
        })
    });
}

#[test]
fn a_message_that_makes_no_sense_is_refused_and_the_connection_goes_on() {
    house(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V4, None).await;
            // A QUERY whose text is longer than its body; a body past the bound, which is skipped; an unknown request.
            let mut bytes = vec![4, 0, 0, 1, 7, 0, 0, 0, 4, 0x7f, 0, 0, 0];
            bytes.extend([4, 0, 0, 2, 7, 0x02, 0, 0, 0]);
            bytes.resize(bytes.len() + (0x02 << 24), 0);
            bytes.extend([4, 0, 0, 3, 0x1f, 0, 0, 0, 0]);
            let (mut reading, mut writing) = tokio::io::split(&mut client.pipe);
            let mut answers = vec![0; 1_000];
            writing.write_all(&bytes).await.unwrap();
            let mut count = 0;
            let mut streams = BTreeSet::new();
            while streams.len() < 3 {
                count += reading.read(&mut answers[count..]).await.unwrap();
                streams = answer_streams(&answers[..count]);
            }
            assert_eq!(streams, [1, 2, 3].into());
            assert_eq!(client.query("echo still here").await, row(b"still here"));
        })
    });
}

/// Streams of the complete errors in these bytes of version 4.
fn answer_streams(mut bytes: &[u8]) -> BTreeSet<u8> {
    let mut streams = BTreeSet::new();
    while let Some((&[0x84, 0, 0, stream, 0, 0, 0, a, b], rest)) = bytes.split_first_chunk::<9>() {
        let Some(rest) = rest.get(usize::from(u16::from_be_bytes([a, b]))..) else { break };
        streams.insert(stream);
        bytes = rest;
    }
    streams
}

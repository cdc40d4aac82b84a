//! The memory of connections and their messages.

use crate::{
    ALLOCATOR,
    house::{house_alone, house_within, query, roomy, row},
};
use kula_cql::{connection::limits::OPEN_REQUEST_BYTES, protocol::Version};
use stats_alloc::Region;
use std::time::Duration;

const CONNECTIONS: usize = 1_000;
/// Client and server together; the kernel's buffers come on top.
const BYTES_MAX: usize = 8 << 10;

#[test]
fn an_idle_connection_costs_little() {
    house_alone(roomy(), |house| {
        Box::pin(async move {
            let region = Region::new(ALLOCATOR);
            let mut idle = Vec::new();
            for _ in 0..CONNECTIONS {
                let mut client = house.connect(Version::V5, None).await;
                assert_eq!(client.query("echo hello").await, row(b"hello"));
                idle.push(client);
            }
            let change = region.change();
            let bytes = change.bytes_allocated.saturating_sub(change.bytes_deallocated) / CONNECTIONS;
            assert!(bytes < BYTES_MAX, "{bytes} bytes for each idle connection");
        })
    });
}

#[test]
fn the_buffers_of_a_large_answer_are_freed_while_other_requests_are_open() {
    house_alone(roomy(), |house| {
        Box::pin(async move {
            let mut client = house.connect(Version::V4, None).await;
            client.send(1, &query("hold")).await.unwrap();
            let region = Region::new(ALLOCATOR);
            assert_eq!(client.query("bytes 4000000").await, row(&vec![7; 4_000_000]));
            client.release();
            tokio::time::sleep(Duration::from_millis(1)).await;
            let change = region.change();
            let bytes = change.bytes_allocated.saturating_sub(change.bytes_deallocated);
            assert!(bytes < 1 << 20, "{bytes} bytes are left");
            house.service.held.lock().unwrap().clear();
        })
    });
}

#[test]
fn a_client_whose_requests_fill_the_buffers_is_slowed_and_not_refused() {
    const BUFFER_BYTES: usize = 1 << 20;
    for bytes in [30_000, 300_000] {
        house_within(BUFFER_BYTES, roomy(), |house| {
            Box::pin(async move {
                let mut client = house.connect(Version::V5, None).await;
                let talking = tokio::task::spawn_local(async move {
                    for stream in 0..100 {
                        client.send(stream, &query(&format!("hold {}", "x".repeat(bytes)))).await.unwrap();
                    }
                    for _ in 0..100 {
                        assert_eq!(client.receive().await.unwrap().1.message, row(b"done"));
                    }
                });
                while !talking.is_finished() {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    let held = std::mem::take(&mut *house.service.held.lock().unwrap());
                    assert!(held.len() * bytes <= BUFFER_BYTES, "{} requests of {bytes} bytes", held.len());
                    held.into_iter().for_each(|reply| reply.send(row(b"done").into()));
                }
                talking.await.unwrap();
            })
        });
    }
}

#[test]
fn small_requests_of_many_addresses_wait_in_their_sockets_and_a_light_client_is_served() {
    const BUFFER_BYTES: usize = 1 << 20;
    const CLIENTS: usize = 40;
    let bounds = kula_cql::connection::Bounds { per_client: Some(9), ..roomy() };
    house_within(BUFFER_BYTES, bounds, |house| {
        Box::pin(async move {
            let mut talking = Vec::new();
            for number in 0..CLIENTS {
                let mut client = house.dial(&format!("10.0.1.{number}")).await;
                client.start(None).await;
                talking.push(tokio::task::spawn_local(async move {
                    for stream in 0..100 {
                        client.send(stream, &query("hold")).await.unwrap();
                    }
                    for _ in 0..100 {
                        assert_eq!(client.receive().await.unwrap().1.message, row(b"done"));
                    }
                }));
            }
            let mut light = house.connect(Version::V5, None).await;
            while !talking.iter().all(|task| task.is_finished()) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                assert_eq!(light.query("echo x").await, row(b"x"));
                let held = std::mem::take(&mut *house.service.held.lock().unwrap());
                assert!(held.len() <= BUFFER_BYTES / OPEN_REQUEST_BYTES + CLIENTS, "{} open requests", held.len());
                held.into_iter().for_each(|reply| reply.send(row(b"done").into()));
            }
            futures::future::try_join_all(talking).await.unwrap();
        })
    });
}

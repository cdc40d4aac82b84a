//! The memory of an idle connection.

use crate::{
    ALLOCATOR,
    house::{house_alone, roomy, row},
};
use kula_cql::protocol::Version;
use stats_alloc::Region;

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

//! The addresses of many host names, a few at a time, because the process refuses lookups past a bound.

use super::limits::{RESOLVE_TIME_MAX, RESOLVES_AT_ONCE};
use futures::{StreamExt, stream};
use std::{io, net::SocketAddr};

/// The first address of each name, in their order; None for a name that is not found in time.
pub(crate) async fn first_addresses<F: Future<Output = io::Result<Vec<SocketAddr>>>>(
    names: Vec<String>,
    resolve: impl Fn(&str) -> F,
) -> Vec<Option<SocketAddr>> {
    let lookups = stream::iter(names).map(|name| tokio::time::timeout(RESOLVE_TIME_MAX, resolve(&name)));
    lookups.buffered(RESOLVES_AT_ONCE).map(|found| found.ok()?.ok()?.first().copied()).collect().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn every_member_of_a_large_cluster_is_found_by_a_slow_resolver_that_takes_64_at_once() {
        let in_flight = &Cell::new(0);
        let resolve = |name: &str| {
            let address = SocketAddr::from(([10, 0, 0, 1], name.parse().unwrap()));
            async move {
                let is_taken = in_flight.replace(in_flight.get() + 1) < 64;
                tokio::time::sleep(RESOLVE_TIME_MAX / 2).await;
                in_flight.set(in_flight.get() - 1);
                if is_taken { Ok(vec![address]) } else { Err(io::Error::other("too many")) }
            }
        };
        let found = first_addresses((0..256).map(|port| port.to_string()).collect(), resolve).await;
        assert!(found.into_iter().map(|address| address.unwrap().port()).eq(0..256));
    }
}

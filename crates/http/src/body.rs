//! Reads request bodies, with bounds on their size (before they take memory) and on their pace.

use crate::{limits, problem::Problem, refusal::Refusal, share::Share};
use actix_web::web::Payload;
use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt};
use kula_clock::Clock;
use kula_resources::Grant;
use std::time::Duration;

/// The largest body that is accepted, and the refusal for a larger one.
#[derive(Clone, Copy)]
pub struct SizeLimit {
    pub bytes_max: usize,
    pub past: fn(usize) -> Refusal,
}

/// Reads the whole body. `announced` is its `Content-Length`. Without one, the body is refused as soon as it exceeds
/// the limit. A large body first waits for its memory, which the caller keeps as long as it has the bytes.
pub async fn read(
    payload: &mut Payload,
    announced: Option<u64>,
    limit: SizeLimit,
    share: &Share,
    clock: &dyn Clock,
) -> Result<(Bytes, Option<Grant>), Problem> {
    let too_large = || (limit.past)(limit.bytes_max).into();
    if announced.is_some_and(|announced| announced > limit.bytes_max as u64) {
        return Err(too_large());
    }
    let (mut started, mut memory) = (clock.mono(), None);
    let announced = announced.and_then(|bytes| usize::try_from(bytes).ok());
    // Nearly every body is one chunk, which is passed on without a copy.
    let mut whole = Bytes::new();
    let mut gathered = BytesMut::new();
    let mut received = 0;
    loop {
        if memory.is_none() && announced.unwrap_or(received) > limits::SMALL_WRITE_BYTES {
            // The box keeps the timers out of the state of every request.
            memory = Some(Box::pin(share.body(announced.unwrap_or(limit.bytes_max))).await?);
            // The wait is not the client's fault.
            started = clock.mono();
        }
        let spent = clock.mono().since(started);
        let timeout = limits::BODY_GAP_MAX.min(limits::BODY_TIME_MAX.saturating_sub(spent));
        let next = tokio::time::timeout(timeout, payload.next()).await.map_err(|_| Refusal::BodyTooSlow)?;
        let Some(chunk) = next else { break };
        let chunk = chunk.map_err(|_| Refusal::BodyIncomplete)?;
        received += chunk.len();
        if received > limit.bytes_max {
            return Err(too_large());
        }
        if received == chunk.len() {
            whole = chunk;
            continue;
        }
        if is_too_slow(received, clock.mono().since(started)) {
            return Err(Refusal::BodyTooSlow.into());
        }
        // Growth by doubling would take up to twice the memory that the body has waited for.
        gathered.reserve(announced.unwrap_or(0).saturating_sub(gathered.len()));
        gathered.extend_from_slice(&std::mem::take(&mut whole));
        gathered.extend_from_slice(&chunk);
    }
    memory.iter_mut().for_each(|memory| memory.set(received));
    Ok((if gathered.is_empty() { whole } else { gathered.freeze() }, memory))
}

/// Reads and drops the rest of a body, so that the connection can carry the next request. False if the connection must
/// be closed, because the rest is too large or does not come.
pub async fn settle(payload: &mut Payload, announced: Option<u64>) -> bool {
    let mut left = limits::SETTLE_BYTES_MAX;
    match payload.next().now_or_never() {
        // The usual case: the request had no body, or a handler has read it.
        Some(None) => return true,
        Some(Some(Ok(chunk))) if chunk.len() <= left => left -= chunk.len(),
        Some(Some(_)) => return false,
        None => {}
    }
    if announced.is_some_and(|announced| announced > limits::SETTLE_BYTES_MAX as u64) {
        return false;
    }
    let rest = async {
        while let Some(chunk) = payload.next().await {
            match chunk.ok().and_then(|chunk| left.checked_sub(chunk.len())) {
                Some(less) => left = less,
                None => return false,
            }
        }
        true
    };
    tokio::time::timeout(limits::SETTLE_TIME_MAX, rest).await.unwrap_or(false)
}

fn is_too_slow(received: usize, spent: Duration) -> bool {
    let seconds = usize::try_from(spent.as_secs()).unwrap_or(usize::MAX);
    spent > limits::BODY_GRACE && received < seconds.saturating_mul(limits::BODY_BYTES_PER_SECOND_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::{FromRequest, test::TestRequest};
    use kula_clock::SystemClock;

    #[actix_rt::test]
    async fn large_bodies_of_all_clients_wait_for_the_memory_of_the_node_also_without_a_length() {
        let (clock, bodies) = (SystemClock::new(), crate::share::port_memory(1 << 20));
        let limit = SizeLimit { bytes_max: 1 << 20, past: |max| Refusal::ValueTooLarge { max } };
        let send = async |share, bytes: usize, is_announced: bool| {
            let (request, mut payload) = TestRequest::default().set_payload(vec![7; bytes]).to_http_parts();
            let mut payload = Payload::from_request(&request, &mut payload).await.unwrap();
            read(&mut payload, is_announced.then_some(bytes as u64), limit, share, &clock).await.unwrap()
        };
        let (one, other) = (Share::within(&bodies), Share::of_many(&bodies));
        let first = send(&one, 600_000, true).await;
        for is_announced in [true, false] {
            assert!(send(&other, 600_000, is_announced).now_or_never().is_none(), "it waits");
            assert!(send(&other, 100, is_announced).now_or_never().is_some());
        }
        drop(first);
        let (body, _memory) = send(&other, 600_000, false).await;
        assert_eq!((body.len(), bodies.requests.held()), (600_000, 600_000));
    }

    // Promise: P24
    #[test]
    fn a_trickle_is_too_slow_once_the_grace_is_over() {
        assert!(!is_too_slow(1, Duration::from_secs(5)));
        assert!(is_too_slow(1, Duration::from_secs(6)));
        assert!(!is_too_slow(6 * 1024, Duration::from_secs(6)));
        assert!(is_too_slow(1 << 20, Duration::MAX));
    }
}

//! A hint as a request to its target or heir.

use crate::{limits, route::Parcel};
use bytes::Bytes;
use kula_transport::TransportError;
use kula_types::{Mono, NodeId};
use kula_wire::{
    Lane, Verb, encode,
    verbs::replica::{Apply, Fence, KeepGuest, Origin},
};
use std::time::Duration;

/// A hint in the form that transport accepts.
pub struct Request {
    pub to: NodeId,
    pub lane: Lane,
    pub verb: u16,
    pub body: Bytes,
    pub deadline: Mono,
}

/// Makes an ordinary apply request under the current ring, for the lane of background traffic. An heir stores it as a
/// fallback write.
pub fn request(
    target: NodeId,
    Parcel { hint, heir }: Parcel,
    ring_version: u64,
    now: Mono,
) -> Result<Request, TransportError> {
    let fence = Fence { ring_version, since: ring_version };
    let (token, mutation) = (hint.token, hint.mutation.into());
    let (to, verb, body) = match heir {
        None => (target, Apply::CODE, encode(&Apply { fence, token, mutation, origin: Origin::Hint })),
        Some(heir) => (heir.node, KeepGuest::CODE, encode(&KeepGuest { fence, owner: target, token, mutation })),
    };
    let too_large = |_| TransportError::TooLarge { bytes: 0, max: kula_wire::limits::BODY_BYTES_MAX };
    let body = body.map_err(too_large)?;
    let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let within = limits::DELIVER_WITHIN + Duration::from_secs(1) * bytes / limits::DELIVER_RATE_MIN;
    Ok(Request { to, lane: Lane::Bulk, verb, body, deadline: now.after(within) })
}

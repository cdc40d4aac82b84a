//! Requests of peers as events of the machine.

use crate::machine::Event;
use kula_transport::Inbound;
use kula_wire::verbs::streaming::{AskProgress, Fetch, FetchWithin};

/// The event for a peer's request; None if the request cannot be read.
pub fn event_of(inbound: Inbound) -> Option<Event> {
    let within = inbound.read::<FetchWithin>().map(|FetchWithin { fetch, from }| (fetch, Some(from)));
    if let Ok((fetch, within)) = within.or_else(|_| inbound.read::<Fetch>().map(|fetch| (fetch, None))) {
        let from = inbound.from;
        return Some(Event::Asked { from, fetch, within, reply: inbound.reply_of::<Fetch>() });
    }
    inbound.read::<AskProgress>().ok()?;
    Some(Event::AskedProgress { reply: inbound.reply_of::<AskProgress>() })
}

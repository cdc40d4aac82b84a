//! Requests of peers as events of the machine.

use crate::{machine::Event, source::Within};
use kula_transport::Inbound;
use kula_wire::verbs::{
    sstables::FetchRest,
    streaming::{AskForeground, AskReport, Fetch, FetchFromPart, FetchWithin},
};

/// The event for a peer's request; None if the request cannot be read.
pub fn event_of(inbound: Inbound) -> Option<Event> {
    let from = inbound.from;
    if let Ok(FetchRest { fetch, from_row, from_part, copied }) = inbound.read() {
        let within = from_part.map(Within::Part).or(from_row.map(Within::Row));
        return Some(Event::Asked { from, fetch, within, copied, reply: inbound.reply_of::<FetchRest>() });
    }
    if let Some((fetch, within)) = read_fetch(&inbound) {
        return Some(Event::Asked { from, fetch, within, copied: Vec::new(), reply: inbound.reply_of::<Fetch>() });
    }
    if inbound.read::<AskForeground>().is_ok() {
        return Some(Event::AskedForeground { reply: inbound.reply_of::<AskForeground>() });
    }
    inbound.read::<AskReport>().ok()?;
    Some(Event::AskedReport { reply: inbound.reply_of::<AskReport>() })
}

/// The request for a page, if the message is one of the three verbs that ask for one.
fn read_fetch(inbound: &Inbound) -> Option<(Fetch, Option<Within>)> {
    if let Ok(FetchWithin { fetch, from }) = inbound.read() {
        return Some((fetch, Some(Within::Row(from))));
    }
    if let Ok(FetchFromPart { fetch, from }) = inbound.read() {
        return Some((fetch, Some(Within::Part(from))));
    }
    Some((inbound.read().ok()?, None))
}

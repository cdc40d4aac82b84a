//! Counts of the frames between nodes.

use kula_wire::{Frame, Kind, Service};
use std::{collections::BTreeMap, fmt};

#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Frames of all kinds, so a request and its answer are two.
    pub messages: f64,
    pub requests: f64,
    /// Bytes of the frames with their headers, without those of TCP and TLS.
    pub bytes: f64,
}

/// The counts of each verb.
#[derive(Clone, Debug, Default)]
pub struct Traffic(BTreeMap<u16, Count>);

impl Count {
    /// Adds a multiple of `other`. No figure falls below zero.
    fn add(&mut self, factor: f64, other: Count) {
        self.messages = (self.messages + factor * other.messages).max(0.0);
        self.requests = (self.requests + factor * other.requests).max(0.0);
        self.bytes = (self.bytes + factor * other.bytes).max(0.0);
    }
}

impl Traffic {
    pub fn note(&mut self, frame: &Frame) {
        let requests = f64::from(u8::from(frame.kind == Kind::Request));
        self.0
            .entry(frame.verb)
            .or_default()
            .add(1.0, Count { messages: 1.0, requests, bytes: frame.wire_bytes() as f64 });
    }

    /// This traffic with a multiple of `other`.
    pub fn plus(mut self, factor: f64, other: &Traffic) -> Traffic {
        other.0.iter().for_each(|(verb, count)| self.0.entry(*verb).or_default().add(factor, *count));
        self
    }

    pub fn per(&self, divisor: f64) -> Traffic {
        Traffic::default().plus(1.0 / divisor, self)
    }

    pub fn only(mut self, is_kept: impl Fn(Service) -> bool) -> Traffic {
        self.0.retain(|verb, _| Service::of(*verb).is_none_or(&is_kept));
        self
    }

    pub fn total(&self) -> Count {
        let mut total = Count::default();
        self.0.values().for_each(|count| total.add(1.0, *count));
        total
    }
}

/// The total, and then messages and kB by service. The alternate form has them by verb.
impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Count { messages, requests, bytes } = self.total();
        write!(f, "{messages:>10.1} {requests:>10.1} {:>10.2} ", bytes / 1e3)?;
        let mut parts: BTreeMap<String, Count> = BTreeMap::new();
        for (verb, count) in &self.0 {
            let name = Service::of(*verb).map_or("unknown", |it| match it {
                Service::FEED => "feed",
                Service::SETTINGS => "settings",
                other => other.name(),
            });
            let name = if f.alternate() { format!("{name}:{verb:04x}") } else { name.to_owned() };
            parts.entry(name).or_default().add(1.0, *count);
        }
        parts.retain(|_, count| count.bytes > bytes / 1e3);
        parts.iter().try_for_each(|(name, count)| write!(f, " {name} {:.1}/{:.2}", count.messages, count.bytes / 1e3))
    }
}

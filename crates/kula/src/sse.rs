//! Reads the Server-Sent Events of a node, each of which has one line of data with a JSON object.

use serde_json::Value;
use std::{
    io::{self, BufRead, Read},
    time::Duration,
};

/// Silence after which a node counts as gone. A node sends a heartbeat every second.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Longest line, far above what a node sends.
const LINE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, PartialEq)]
pub struct Event {
    pub id: Option<String>,
    pub data: Value,
}

/// Waits for the next event. The end of the stream is an error too, and an unfinished event is dropped with it.
pub fn next_event(stream: &mut impl BufRead) -> io::Result<Event> {
    let mut event = Event { id: None, data: Value::Null };
    loop {
        let mut line = String::new();
        stream.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)?;
        let line = line.strip_suffix('\n').ok_or_else(|| io::Error::other("the stream has ended"))?;
        match line.split_once(':') {
            Some(("id", id)) => event.id = Some(id.trim().to_owned()),
            Some(("data", data)) => event.data = serde_json::from_str(data)?,
            None if event.data.is_object() => return Ok(event),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_events_are_read() {
        let mut stream = &b":\n\nid: 7\ndata: {\"a\":1}\n\n:\n\nid: 8\ndata: {}\n"[..];
        let first = Event { id: Some("7".into()), data: serde_json::json!({ "a": 1 }) };
        assert_eq!(next_event(&mut stream).unwrap(), first);
        assert!(next_event(&mut stream).is_err());
        assert!(next_event(&mut io::BufReader::new(io::repeat(b'x'))).is_err());
    }
}

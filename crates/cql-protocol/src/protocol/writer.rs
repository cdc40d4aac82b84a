//! Writes the notations of the specification (section 3).

use super::limits::STRING_BYTES_MAX;
use bytes::{BufMut, BytesMut};
use std::net::IpAddr;

/// A length or count of 16 bits. Everything that is counted so has a far lower bound of its own.
pub fn put_count(out: &mut BytesMut, count: usize) {
    let Ok(count) = u16::try_from(count) else { panic!("{count} does not fit 16 bits") };
    out.put_u16(count);
}

/// A length or count of 32 bits. A message is smaller than that.
pub fn put_length(out: &mut BytesMut, length: usize) {
    let Ok(length) = i32::try_from(length) else { panic!("{length} does not fit a message") };
    out.put_i32(length);
}

/// `[string]`. A text past `STRING_BYTES_MAX`, which only a message to a person can be, is cut.
pub fn put_string(out: &mut BytesMut, text: &str) {
    let text = &text[..text.floor_char_boundary(STRING_BYTES_MAX)];
    put_count(out, text.len());
    out.put_slice(text.as_bytes());
}

/// `[long string]`
pub fn put_long_string(out: &mut BytesMut, text: &str) {
    put_length(out, text.len());
    out.put_slice(text.as_bytes());
}

/// `[short bytes]`
pub fn put_short_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.put_slice(bytes);
}

/// `[bytes]`; `None` is null.
pub fn put_bytes(out: &mut BytesMut, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            put_length(out, bytes.len());
            out.put_slice(bytes);
        }
        None => out.put_i32(-1),
    }
}

/// `[inetaddr]`: an address without a port.
pub fn put_address(out: &mut BytesMut, address: IpAddr) {
    match address {
        IpAddr::V4(address) => {
            out.put_u8(4);
            out.put_slice(&address.octets());
        }
        IpAddr::V6(address) => {
            out.put_u8(16);
            out.put_slice(&address.octets());
        }
    }
}

//! Encodes messages as bodies of frames and decodes them. The only place that uses bincode.
//!
//! Any body can be decoded safely. Without a limit, bincode would allocate whatever a length claims, so the limit
//! follows from the length of the body: eight times as much, because bincode counts integers at full width. A body must
//! be consumed completely, or a newer message could pass for an older one.

use crate::limits::{ANSWER_BYTES_MAX, BODY_BYTES_MAX};
use bincode::{
    config::{Configuration, LittleEndian, Varint},
    enc::write::Writer,
    error::EncodeError,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

/// Errors of encoding or decoding a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message is too large to encode, so nothing was sent.
    #[error("the message has {bytes} bytes; a frame carries at most {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The body does not decode as the expected message.
    #[error("the body is not the message that its verb names")]
    Malformed,
    /// The body is longer than its message.
    #[error("the body has {extra} bytes after its message")]
    Trailing { extra: usize },
}

/// Room for a read or a digest, or for the fields before a blob.
const SHORT_BYTES: usize = 256;
/// Room for the small fields after a blob.
const FIELDS_BYTES: usize = 96;

/// A body being encoded. It stays on the stack while it is short, so that a usual message gets its buffer once.
#[allow(clippy::large_enum_variant, reason = "the array saves an allocation")]
enum Output {
    Short { buffer: [u8; SHORT_BYTES], len: usize },
    Long(Vec<u8>),
}

impl Output {
    /// The body grows by more than a write needs, so that the fields after a blob do not move the blob.
    fn write_long(&mut self, bytes: &[u8]) {
        match self {
            Output::Short { buffer, len } => {
                let mut body = Vec::with_capacity(*len + bytes.len() + FIELDS_BYTES);
                body.extend_from_slice(&buffer[..*len]);
                body.extend_from_slice(bytes);
                *self = Output::Long(body);
            }
            Output::Long(body) => {
                if body.capacity() - body.len() < bytes.len() {
                    body.reserve(bytes.len() + FIELDS_BYTES);
                }
                body.extend_from_slice(bytes);
            }
        }
    }
}

impl Writer for Output {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if let Output::Short { buffer, len } = self
            && let Some(room) = buffer.get_mut(*len..*len + bytes.len())
        {
            room.copy_from_slice(bytes);
            *len += bytes.len();
        } else {
            self.write_long(bytes);
        }
        Ok(())
    }
}

/// Encodes a message.
pub fn encode<T: Serialize + ?Sized>(message: &T) -> Result<Bytes, MessageError> {
    encode_within(message, BODY_BYTES_MAX)
}

/// Encodes an answer, which may take several frames.
pub fn encode_answer<T: Serialize + ?Sized>(answer: &T) -> Result<Bytes, MessageError> {
    encode_within(answer, ANSWER_BYTES_MAX)
}

fn encode_within<T: Serialize + ?Sized>(message: &T, max: usize) -> Result<Bytes, MessageError> {
    let mut output = Output::Short { buffer: [0; _], len: 0 };
    let written = bincode::serde::encode_into_writer(message, &mut output, bincode::config::standard());
    // Does not happen: bincode can encode every plain struct.
    written.map_err(|_| MessageError::Malformed)?;
    let body = match output {
        Output::Short { ref buffer, len } => Bytes::copy_from_slice(&buffer[..len]),
        Output::Long(body) => body.into(),
    };
    match body.len() {
        bytes if bytes > max => Err(MessageError::TooLarge { bytes, max }),
        _ => Ok(body),
    }
}

/// Decodes a message, which must take up the whole body.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, MessageError> {
    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;
    const _: () = assert!(8 * BODY_BYTES_MAX <= 256 * MIB);
    match body.len() {
        bytes if bytes > BODY_BYTES_MAX => Err(MessageError::TooLarge { bytes, max: BODY_BYTES_MAX }),
        bytes if 8 * bytes <= 64 * KIB => decode_within::<T, { 64 * KIB }>(body),
        bytes if 8 * bytes <= MIB => decode_within::<T, MIB>(body),
        bytes if 8 * bytes <= 16 * MIB => decode_within::<T, { 16 * MIB }>(body),
        _ => decode_within::<T, { 256 * MIB }>(body),
    }
}

/// Decodes an answer that may have taken several frames. Such an answer consists of blobs, which count at their length.
pub fn decode_answer<T: DeserializeOwned>(body: &[u8]) -> Result<T, MessageError> {
    if body.len() <= BODY_BYTES_MAX { decode(body) } else { decode_within::<T, { 2 * ANSWER_BYTES_MAX }>(body) }
}

fn decode_within<T: DeserializeOwned, const LIMIT: usize>(body: &[u8]) -> Result<T, MessageError> {
    let config: Configuration<LittleEndian, Varint> = bincode::config::standard();
    let decoded = bincode::serde::borrow_decode_from_slice(body, config.with_limit::<LIMIT>());
    let (message, consumed) = decoded.map_err(|_| MessageError::Malformed)?;
    match body.len() - consumed {
        0 => Ok(message),
        extra => Err(MessageError::Trailing { extra }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Blob;

    #[test]
    fn a_body_is_the_same_wherever_it_leaves_the_stack() {
        for len in 0..2 * SHORT_BYTES {
            let blob = Blob((0..=u8::MAX).cycle().take(len).collect());
            let message = (7u8, &blob, u64::MAX, &blob, true);
            assert_eq!(
                encode(&message).unwrap(),
                bincode::serde::encode_to_vec(message, bincode::config::standard()).unwrap()
            );
        }
    }
}

//! Turns the bytes of a text file into UTF-8.

use crate::{TextEncoding, limits::FILE_BUFFER_BYTES};
use encoding_rs::{Decoder, DecoderResult, UTF_8};
use std::io::{self, BufRead, BufReader, Read};

/// The text of a source, which may be gzipped. A byte order mark names its encoding, or else `named`, or else it is UTF-8.
/// Bytes that are no such text give an error of the kind `InvalidData`, after the text before them.
pub fn decoded<'a>(
    mut source: Box<dyn BufRead + 'a>,
    named: Option<TextEncoding>,
) -> io::Result<Box<dyn BufRead + 'a>> {
    if source.fill_buf()?.starts_with(b"\x1f\x8b") {
        source = Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, flate2::bufread::MultiGzDecoder::new(source)));
    }
    let decoder = named.map_or(UTF_8, |named| named.0).new_decoder();
    Ok(Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, Strict { source, decoder, last: None })))
}

/// A strict decoder, because a replacement character would change data in silence.
struct Strict<R> {
    source: R,
    decoder: Decoder,
    /// The result with which the decoding has ended.
    last: Option<DecoderResult>,
}

impl<R: BufRead> Read for Strict<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.last.is_none() {
            let bytes = self.source.fill_buf()?;
            let is_last = bytes.is_empty();
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(bytes, out, is_last);
            self.source.consume(read);
            self.last = Some(result).filter(|result| is_last || matches!(result, DecoderResult::Malformed(..)));
            if written > 0 {
                return Ok(written);
            }
        }
        let refusal = || io::Error::new(io::ErrorKind::InvalidData, format!("not {}", self.decoder.encoding().name()));
        if self.last == Some(DecoderResult::InputEmpty) { Ok(0) } else { Err(refusal()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> io::Result<String> {
        io::read_to_string(decoded(Box::new(bytes), None)?)
    }

    #[test]
    fn every_form_gives_the_same_text_and_a_cut_one_an_error() {
        let plain = "id\r\u{feff}é😀\n";
        let marked = format!("\u{feff}{plain}");
        let little = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        let big = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
        let mut packed = Vec::new();
        flate2::bufread::GzEncoder::new(&little[..], flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        for bytes in [marked.as_bytes(), plain.as_bytes(), &little, &big, &packed] {
            assert_eq!(text(bytes).unwrap(), plain);
        }
        for bytes in [little, packed] {
            assert!(text(&bytes[..bytes.len() - 1]).is_err());
        }
    }
}

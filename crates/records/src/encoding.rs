//! Turns a text file as people save it into UTF-8: gzip, UTF-16 or a named encoding, a byte order mark, and lines that end in a carriage return.

use crate::{TextEncoding, limits::FILE_BUFFER_BYTES};
use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE};
use std::io::{self, BufRead, BufReader, Read};

/// The text of a source. Only bytes that have arrived decide, so a pipe is read as soon as it has a line.
pub fn decoded<'a>(source: Box<dyn BufRead + 'a>) -> io::Result<Box<dyn BufRead + 'a>> {
    decoded_from(source, None)
}

/// As `decoded`, of a text in this encoding unless a byte order mark names another.
pub(crate) fn decoded_from<'a>(
    mut source: Box<dyn BufRead + 'a>,
    named: Option<TextEncoding>,
) -> io::Result<Box<dyn BufRead + 'a>> {
    if source.fill_buf()?.starts_with(b"\x1f\x8b") {
        source = buffered(flate2::bufread::MultiGzDecoder::new(source));
    }
    let refused =
        |what: &str| Err(io::Error::new(io::ErrorKind::InvalidData, format!("it is {what}; save it as text in UTF-8")));
    let encoding = match source.fill_buf()? {
        [b'P', b'K', 3, 4, ..] => return refused("a zip archive or a workbook"),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return refused("UTF-32"),
        [0xff, 0xfe, ..] => UTF_16LE,
        [0xfe, 0xff, ..] => UTF_16BE,
        [0xef, 0xbb, 0xbf, ..] => UTF_8,
        _ if let Some(TextEncoding(named)) = named => named,
        [1..=255, 0, 1..=255, 0, ..] => UTF_16LE,
        [0, 1..=255, 0, 1..=255, ..] => UTF_16BE,
        _ => UTF_8,
    };
    if encoding != UTF_8 {
        source = buffered(Recoded { source, decoder: Some(encoding.new_decoder_with_bom_removal()) });
    }
    if source.fill_buf()?.starts_with(b"\xef\xbb\xbf") {
        source.consume(3);
    }
    let start = source.fill_buf()?;
    // A carriage return at the very end may be the first half of CRLF.
    let has_returns = !start.contains(&b'\n') && start.split_last().is_some_and(|(_, rest)| rest.contains(&b'\r'));
    Ok(if has_returns { buffered(Returns(source)) } else { source })
}

fn buffered<'a>(source: impl Read + 'a) -> Box<dyn BufRead + 'a> {
    Box::new(BufReader::with_capacity(FILE_BUFFER_BYTES, source))
}

/// A strict decoder, because a replacement character would change data in silence.
struct Recoded<R> {
    source: R,
    /// None after the end of the source.
    decoder: Option<Decoder>,
}

impl<R: BufRead> Read for Recoded<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while let Some(decoder) = &mut self.decoder {
            let bytes = self.source.fill_buf()?;
            let is_last = bytes.is_empty();
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, out, is_last);
            self.source.consume(read);
            let name = decoder.encoding().name();
            self.decoder.take_if(|_| is_last);
            if matches!(result, DecoderResult::Malformed(..)) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, format!("its {name} is damaged or cut short")));
            }
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}

/// A source whose carriage returns become line feeds.
struct Returns<R>(R);

impl<R: Read> Read for Returns<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(out)?;
        out[..read].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: &[u8]) -> io::Result<String> {
        io::read_to_string(decoded(Box::new(bytes))?)
    }

    #[test]
    fn every_form_gives_the_same_text_and_a_cut_one_an_error() {
        let plain = "id\né😀\n";
        let marked = format!("\u{feff}{plain}");
        let little = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        let big = Vec::from_iter(plain.encode_utf16().flat_map(u16::to_be_bytes));
        let mut packed = Vec::new();
        flate2::bufread::GzEncoder::new(&little[..], flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        for bytes in [marked.as_bytes(), plain.replace('\n', "\r").as_bytes(), &little, &big, &packed] {
            assert_eq!(text(bytes).unwrap(), plain);
        }
        for bytes in [little, packed] {
            assert!(text(&bytes[..bytes.len() - 1]).is_err());
        }
    }
}

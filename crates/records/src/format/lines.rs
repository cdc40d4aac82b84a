//! Reads lines of a file, with their numbers and offsets. A line that is too long is refused at the limit, and its
//! rest is skipped only if the caller goes on.

use std::io::{self, BufRead};

/// The result of reading a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A line with its end was appended.
    Line,
    /// A line was not appended, because the buffer would have become too large.
    TooLong,
    End,
}

pub struct Lines<R> {
    source: R,
    offset: u64,
    number: u64,
    /// Whether the end of a line that was too long is still to come.
    is_in_long_line: bool,
    /// Whether a carriage return ends a line by itself too.
    pub ends_at_return: bool,
}

impl<R: BufRead> Lines<R> {
    pub fn new(source: R) -> Self {
        Lines { source, offset: 0, number: 0, is_in_long_line: false, ends_at_return: true }
    }

    /// Number of bytes read so far.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Number of the line that was read last; the first is 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Whether the buffered part of the next line, or the byte behind it, is a NUL.
    pub fn has_early_nul(&mut self) -> io::Result<bool> {
        let chunk = self.source.fill_buf()?;
        Ok(chunk.iter().take(memchr::memchr(b'\n', chunk).map_or(usize::MAX, |end| end + 2)).any(|byte| *byte == 0))
    }

    pub fn is_next(&mut self, byte: u8) -> io::Result<bool> {
        Ok(self.source.fill_buf()?.first() == Some(&byte))
    }

    /// Reads a byte, for records that do not end with lines. `number` then counts the lines that have ended.
    pub fn next_byte(&mut self) -> io::Result<Option<u8>> {
        let byte = io::Read::bytes(&mut self.source).next().transpose()?;
        self.offset += u64::from(byte.is_some());
        self.number += u64::from(byte == Some(b'\n'));
        Ok(byte)
    }

    /// Appends the next line with its end to `into`, which may become at most `most` bytes long.
    pub fn next(&mut self, into: &mut Vec<u8>, most: usize) -> io::Result<Next> {
        let began = into.len();
        while self.is_in_long_line {
            self.is_in_long_line = !self.piece(into)?;
            into.truncate(began);
        }
        let mut has_ended = false;
        while !has_ended && into.len() <= most {
            has_ended = self.piece(into)?;
        }
        if into.len() == began {
            return Ok(Next::End);
        }
        (self.number, self.is_in_long_line) = (self.number + 1, !has_ended);
        if into.len() > most {
            into.truncate(began);
            return Ok(Next::TooLong);
        }
        Ok(Next::Line)
    }

    /// Appends the buffered bytes of the line. Returns whether the line has ended.
    fn piece(&mut self, into: &mut Vec<u8>) -> io::Result<bool> {
        let chunk = self.source.fill_buf()?;
        let end = memchr::memchr2(b'\n', if self.ends_at_return { b'\r' } else { b'\n' }, chunk);
        let taken = end.map_or(chunk.len(), |end| end + 1);
        into.extend_from_slice(&chunk[..taken]);
        self.source.consume(taken);
        self.offset += taken as u64;
        let has_line_feed = end.is_some() && into.ends_with(b"\r") && self.source.fill_buf()?.starts_with(b"\n");
        if has_line_feed { self.piece(into) } else { Ok(end.is_some() || taken == 0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &[u8], most: usize) -> Vec<(Next, Vec<u8>, u64, u64)> {
        // A small buffer: lines span its ends.
        let mut lines = Lines::new(io::BufReader::with_capacity(3, bytes));
        let mut all = Vec::new();
        loop {
            let mut line = Vec::new();
            let next = lines.next(&mut line, most).unwrap();
            all.push((next, line, lines.number(), lines.offset()));
            if next == Next::End {
                return all;
            }
        }
    }

    #[test]
    fn lines_end_at_lf_and_at_the_end_of_the_file() {
        let read = lines(b"ab\r\n\nlonger line\nx", 64);
        let expected: [(Next, &[u8], u64, u64); 5] = [
            (Next::Line, b"ab\r\n", 1, 4),
            (Next::Line, b"\n", 2, 5),
            (Next::Line, b"longer line\n", 3, 17),
            (Next::Line, b"x", 4, 18),
            (Next::End, b"", 4, 18),
        ];
        assert_eq!(read, expected.map(|(next, line, number, offset)| (next, line.to_vec(), number, offset)));
        assert_eq!(lines(b"", 64).len(), 1);
    }

    #[test]
    fn a_line_that_is_too_long_is_passed_over_and_the_next_one_read() {
        let read = lines(b"0123456789\nok\n", 4);
        assert_eq!((read[0].0, read[0].3, read[1].3), (Next::TooLong, 6, 14));
        assert_eq!((read[1].0, read[1].1.as_slice(), read[1].2), (Next::Line, b"ok\n".as_slice(), 2));
    }

    #[test]
    fn a_carriage_return_ends_a_line_alone_or_with_the_line_feed_behind_it() {
        let read = lines(b"ab\r\nc\rd\n\r", 9).into_iter().map(|it| String::from_utf8(it.1).unwrap());
        assert_eq!(Vec::from_iter(read), ["ab\r\n", "c\r", "d\n", "\r", ""]);
    }
}

//! The bytes that a socket has not taken yet. They stay in the pieces that an encoder made, so large values are not copied.

use crate::Socket;
use bytes::{Buf, Bytes};
use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::AsyncWrite;

/// Pieces of one vectored write. Encoders copy small values together, so this many fill a socket's buffer.
const PIECES_MAX: usize = 64;

/// A queue of bytes to write. Its owner bounds it by `len`.
#[derive(Default)]
pub struct Output {
    /// Invariant: none is empty, and `bytes` is the sum of their lengths.
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Output {
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    #[inline]
    pub fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// Writes once, and drops the bytes that the socket took.
    #[inline]
    pub fn poll_write(&mut self, socket: &mut Socket, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let written = ready!(match self.pieces.len() {
            1 => Pin::new(socket).poll_write(cx, &self.pieces[0]),
            count => {
                let mut slices = [IoSlice::new(&[]); PIECES_MAX];
                slices.iter_mut().zip(&self.pieces).for_each(|(slice, piece)| *slice = IoSlice::new(piece));
                Pin::new(socket).poll_write_vectored(cx, &slices[..count.min(PIECES_MAX)])
            }
        })?;
        self.bytes -= written;
        let mut left = written;
        while let Some(sent) = self.pieces.pop_front_if(|piece| piece.len() <= left) {
            left -= sent.len();
        }
        self.pieces.front_mut().into_iter().for_each(|piece| piece.advance(left));
        Poll::Ready(Ok(written))
    }
}

impl Extend<Bytes> for Output {
    fn extend<I: IntoIterator<Item = Bytes>>(&mut self, pieces: I) {
        pieces.into_iter().for_each(|piece| self.push(piece));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, future::poll_fn};
    use tokio::io::AsyncReadExt;

    #[test]
    fn all_bytes_arrive_in_order_wherever_the_socket_cuts_a_write() {
        let pieces = Vec::from_iter((0..=u8::MAX).map(|byte| Bytes::from(vec![byte; usize::from(byte % 7)])));
        let all = pieces.concat();
        for room in [1, 2, 5, 100, all.len()] {
            let (near, mut far) = tokio::io::duplex(room);
            let (mut socket, mut output, mut arrived) = (Box::new(near) as Socket, Output::default(), Vec::new());
            output.extend(pieces.clone());
            while !output.is_empty() {
                let mut taken =
                    vec![0; poll_fn(|cx| output.poll_write(&mut socket, cx)).now_or_never().unwrap().unwrap()];
                assert!(far.read_exact(&mut taken).now_or_never().unwrap().unwrap() > 0);
                arrived.extend(taken);
                assert_eq!(arrived.len() + output.len(), all.len());
            }
            assert_eq!(arrived, all);
        }
    }
}

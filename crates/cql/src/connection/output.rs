//! The encoded bytes of a connection that its socket has not taken yet, in the pieces that the encoder made.

use super::limits::PIECES_MAX;
use crate::protocol::EnvelopeEncoder;
use bytes::{Buf, Bytes};
use kula_net::Socket;
use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::AsyncWrite;

#[derive(Default)]
pub struct Output {
    /// Invariant: none is empty, and `bytes` is the sum of their lengths.
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

impl Output {
    pub fn len(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Appends all that the encoder has.
    pub fn take_from(&mut self, encoder: &mut EnvelopeEncoder) {
        encoder.take_pieces(&mut self.pieces);
        self.bytes = self.pieces.iter().map(Bytes::len).sum();
    }

    /// Writes once, and drops the bytes that the socket took.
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

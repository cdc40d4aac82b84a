//! A socket with its buffers, polled by the actor that owns it.
//!
//! In each poll of the actor the mailbox comes first and the socket after it. So everything that was queued leaves in
//! one vectored write, without a task, lock or channel in between. Its memory is bounded: one read ahead, one frame
//! being read, `limits::OUTPUT_BYTES` and one frame being written.

use crate::{
    compression::{self, Compression, Compressor, Decompressor},
    error::Disconnect,
    limits::{COPIED_BELOW, OUTPUT_BYTES, READ_BYTES, READ_BYTES_HANDSHAKE},
};
use bytes::{Bytes, BytesMut};
use kula_net::{Output, Socket};
use kula_types::{NodeId, Timestamp};
use kula_wire::{Frame, FrameDecoder, Lane, limits::HANDSHAKE_FRAME_BYTES_MAX, verbs::link::COMPRESSED};
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::AsyncWrite;
use tokio_util::{codec::Decoder, io::poll_read_buf};

pub(crate) struct FramedSocket {
    socket: Socket,
    decoder: FrameDecoder,
    input: BytesMut,
    is_trusted: bool,
    decompressor: Option<Decompressor>,
    /// The node's policy and the peer, from the handshake until the output is compressed.
    policy: Option<(Compression, NodeId)>,
    /// The stage between `tail` and `pieces`.
    compressor: Option<Compressor>,
    /// Complete pieces of output, oldest first. `tail` follows them and gathers small frames.
    pieces: Output,
    tail: BytesMut,
    /// Whether the socket may still hold bytes that it has taken, as TLS does.
    is_unflushed: bool,
    /// Number of bytes that the socket has taken so far. The number stands still if the peer does not read.
    pub written: u64,
}

impl FramedSocket {
    /// A socket that accepts only small frames until `trust`.
    pub fn new(socket: Socket) -> Self {
        FramedSocket {
            socket,
            decoder: FrameDecoder::new(HANDSHAKE_FRAME_BYTES_MAX),
            input: BytesMut::new(),
            is_trusted: false,
            decompressor: None,
            policy: None,
            compressor: None,
            pieces: Output::default(),
            tail: BytesMut::new(),
            is_unflushed: false,
            written: 0,
        }
    }

    pub fn trust(&mut self) {
        self.decoder.trust();
        self.is_trusted = true;
    }

    /// Compresses the output as soon as the policy names the peer.
    pub fn compress_by(&mut self, policy: &Compression, peer: NodeId) {
        self.policy = Some((policy.clone(), peer));
    }

    /// One read. More may be ready although the socket has nothing, so only `Pending` promises a wake-up.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Disconnect>> {
        if self.decompressor.as_ref().is_none_or(Decompressor::is_drained) {
            ready!(self.poll_socket(cx))?;
        }
        if let Some(decompressor) = &mut self.decompressor {
            self.input.extend_from_slice(decompressor.step()?);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_socket(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Disconnect>> {
        let input = self.decompressor.as_mut().map_or(&mut self.input, |decompressor| &mut decompressor.input);
        let read_bytes = if self.is_trusted { READ_BYTES } else { READ_BYTES_HANDSHAKE };
        make_room(input, read_bytes);
        let read = ready!(poll_read_buf(Pin::new(&mut self.socket), cx, input));
        Poll::Ready(match read {
            Ok(0) => Err(Disconnect::Closed),
            Ok(_) => Ok(()),
            Err(error) => Err(Disconnect::Broken(error.to_string())),
        })
    }

    /// The next complete frame, with its sender's time.
    pub fn next_frame(&mut self) -> Result<Option<(Frame, Timestamp)>, Disconnect> {
        let next = self.decoder.decode(&mut self.input).map_err(|error| Disconnect::Garbage(error.to_string()))?;
        if next.as_ref().is_none_or(|(frame, _)| frame.verb != COMPRESSED) {
            return Ok(next);
        }
        if !self.is_trusted || self.decompressor.is_some() {
            return Err(Disconnect::Garbage("compression begins before the handshake, or twice".into()));
        }
        self.decompressor = Some(Decompressor::new(std::mem::take(&mut self.input))?);
        Ok(None)
    }

    /// Whether another frame may be pushed.
    pub fn wants(&self) -> bool {
        self.pieces.len() + self.bytes_to_compress() + self.tail.len() < OUTPUT_BYTES
    }

    pub fn has_output(&self) -> bool {
        !self.pieces.is_empty() || !self.tail.is_empty() || self.is_unflushed || self.bytes_to_compress() > 0
    }

    fn bytes_to_compress(&self) -> usize {
        self.compressor.as_ref().map_or(0, Compressor::waiting_bytes)
    }

    pub fn push(&mut self, frame: &Frame, clock: Timestamp) {
        // Urgent frames begin no stream: the welcome must be plain, and pings are not worth a stream's memory.
        if frame.lane != Lane::Urgent
            && let Some(compressor) = self.policy.as_ref().and_then(|(policy, peer)| policy.stream_to(*peer))
        {
            compression::marker().write(clock, &mut self.tail);
            self.end_tail();
            (self.policy, self.compressor) = (None, Some(compressor));
        }
        if frame.body.len() < COPIED_BELOW {
            frame.write(clock, &mut self.tail);
            return;
        }
        self.tail.extend_from_slice(&frame.head(clock));
        self.end_tail();
        self.queue(frame.body.clone());
    }

    fn end_tail(&mut self) {
        let piece = self.tail.split().freeze();
        self.queue(piece);
    }

    fn queue(&mut self, piece: Bytes) {
        match &mut self.compressor {
            Some(compressor) => compressor.push(piece),
            None => self.pieces.push(piece),
        }
    }

    /// Writes until the socket takes no more. Ready when everything is written and flushed.
    pub fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Disconnect>> {
        if !self.tail.is_empty() {
            self.end_tail();
        }
        if let Some(compressor) = self.compressor.as_mut().filter(|_| self.pieces.is_empty()) {
            self.pieces.push(compressor.step()?);
        }
        while !self.pieces.is_empty() {
            match ready!(self.pieces.poll_write(&mut self.socket, cx)) {
                Ok(0) => return Poll::Ready(Err(Disconnect::Closed)),
                Ok(bytes) => self.took(bytes),
                Err(error) => return Poll::Ready(Err(Disconnect::Broken(error.to_string()))),
            }
        }
        ready!(Pin::new(&mut self.socket).poll_flush(cx)).map_err(|error| Disconnect::Broken(error.to_string()))?;
        self.is_unflushed = false;
        if self.bytes_to_compress() > 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    fn took(&mut self, bytes: usize) {
        self.is_unflushed = true;
        self.written += u64::try_from(bytes).unwrap_or(u64::MAX);
    }
}

/// Makes room for a read. Frames share the buffer until they are served, so to ask for all of `bytes` each time would
/// allocate a buffer for each read.
fn make_room(input: &mut BytesMut, bytes: usize) {
    if !input.try_reclaim(bytes) && input.capacity() - input.len() < crate::limits::READ_BYTES_MIN {
        input.reserve(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::poll_fn;
    use kula_wire::{Kind, limits::FRAME_BYTES_MAX};
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn room_is_made_for_bytes_that_came_and_for_one_read_ahead_not_for_a_claim() {
        let (near, mut far) = tokio::io::duplex(4 * READ_BYTES);
        let mut socket = FramedSocket::new(Box::new(near));
        socket.trust();
        far.write_all(&u32::try_from(FRAME_BYTES_MAX).unwrap().to_le_bytes()).await.unwrap();
        let mut sent = 4;
        for _ in 0..40 {
            far.write_all(&[7; 1_000]).await.unwrap();
            sent += 1_000;
            poll_fn(|cx| socket.poll_read(cx)).await.unwrap();
            assert!(socket.next_frame().unwrap().is_none());
            let room = socket.input.capacity();
            assert!(room <= 2 * (sent + READ_BYTES), "{room} bytes of room for {sent} that came");
        }
    }

    #[tokio::test]
    async fn small_frames_share_a_buffer_although_each_came_in_a_read_of_its_own() {
        let (near, far) = tokio::io::duplex(READ_BYTES);
        let (mut near, mut far) = (FramedSocket::new(Box::new(near)), FramedSocket::new(Box::new(far)));
        far.trust();
        let (lane, body, mut held) = (Lane::Request, Bytes::from(vec![3; 1_000]), Vec::new());
        let frame = Frame { kind: Kind::OneWay, lane, verb: 1, request: 0, deadline_ms: 0, trace: 0, body };
        for _ in 0..200 {
            near.push(&frame, Timestamp::MAX);
            poll_fn(|cx| near.poll_write(cx)).await.unwrap();
            poll_fn(|cx| far.poll_read(cx)).await.unwrap();
            held.push(far.next_frame().unwrap().unwrap().0.body);
        }
        let buffers = held.chunk_by(|a, b| a.as_ptr().wrapping_add(frame.wire_bytes()) == b.as_ptr()).count();
        assert!(buffers <= 5 && held.iter().all(|body| *body == frame.body), "{buffers}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_leaves_a_socket_that_keeps_bytes_until_it_is_flushed() {
        let (near, far) = tokio::io::duplex(16);
        let (mut near, mut far) =
            (FramedSocket::new(Box::new(tokio::io::BufWriter::new(near))), FramedSocket::new(Box::new(far)));
        let (lane, body) = (Lane::Urgent, Bytes::from_static(b"small"));
        near.push(
            &Frame { kind: Kind::OneWay, lane, verb: 1, request: 0, deadline_ms: 0, trace: 0, body },
            Timestamp::MAX,
        );
        assert!(futures::poll!(poll_fn(|cx| near.poll_write(cx))).is_pending() && near.has_output());
        let read = async {
            while far.next_frame().unwrap().is_none() {
                poll_fn(|cx| far.poll_read(cx)).await.unwrap();
            }
        };
        futures::join!(poll_fn(|cx| near.poll_write(cx)), read).0.unwrap();
        assert!(!near.has_output());
    }

    #[tokio::test]
    async fn a_large_frame_comes_whole_in_many_reads() {
        let (near, mut far) = tokio::io::duplex(READ_BYTES);
        let mut socket = FramedSocket::new(Box::new(near));
        socket.trust();
        let body = Bytes::from(vec![3; 5 << 20]);
        let lane = Lane::Bulk;
        let frame = Frame { kind: Kind::OneWay, lane, verb: 1, request: 0, deadline_ms: 0, trace: 0, body };
        let mut bytes = BytesMut::new();
        frame.write(Timestamp::MAX, &mut bytes);
        let write = async { far.write_all(&bytes).await.unwrap() };
        let read = async {
            loop {
                poll_fn(|cx| socket.poll_read(cx)).await.unwrap();
                if let Some((frame, _)) = socket.next_frame().unwrap() {
                    return frame;
                }
            }
        };
        let ((), read) = futures::join!(write, read);
        assert_eq!(read, frame);
    }
}

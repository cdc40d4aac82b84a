//! One direction of a connection as a Zstandard stream (`docs/format/frame.md`).
//!
//! A small write has little to compress by itself, but repeats the header and the field names of the writes before it. Both
//! ends work in steps of bounded size, so neither a large frame nor a high ratio holds up their thread.

#[cfg(test)]
mod tests;

use crate::{
    error::Disconnect,
    limits::{COMPRESSED_PER_POLL, READ_BYTES, WINDOW_LOG, WINDOW_LOG_MAX},
};
use bytes::{Buf, Bytes, BytesMut};
use kula_actor::{Counter, Registry, Snapshot};
use kula_types::{NodeId, Set};
use kula_wire::{Frame, Kind, Lane, verbs::link::COMPRESSED};
use std::{collections::VecDeque, sync::Arc};
use zstd::zstd_safe::{
    CCtx, CParameter, DCtx, DParameter, InBuffer, OutBuffer, compress_bound, get_error_name,
    zstd_sys::ZSTD_EndDirective::{ZSTD_e_continue, ZSTD_e_flush},
};

/// The peers to which a node compresses, and the bytes that this saves.
#[derive(Clone)]
pub(crate) struct Compression {
    pub peers: Snapshot<Set<NodeId>>,
    before: Counter,
    after: Counter,
}

impl Compression {
    pub fn new(registry: &Registry) -> Self {
        let help = "Bytes for peers on compressed connections, before and after compression";
        let counter = |stage| registry.counter("kula_transport_compressed_bytes", help, &[("stage", stage)]);
        Compression { peers: Snapshot::new(Arc::default()), before: counter("before"), after: counter("after") }
    }

    /// A new stream, if this peer is to get one and there is memory for it.
    pub fn stream_to(&self, peer: NodeId) -> Option<Compressor> {
        let mut context = self.peers.peek().contains(&peer).then(CCtx::try_create)??;
        context.set_parameter(CParameter::CompressionLevel(1)).ok()?;
        context.set_parameter(CParameter::WindowLog(WINDOW_LOG)).ok()?;
        let (before, after) = (self.before.clone(), self.after.clone());
        Some(Compressor { context, waiting: VecDeque::new(), waiting_bytes: 0, before, after })
    }
}

/// The last frame before a stream.
pub(crate) fn marker() -> Frame {
    let (kind, lane) = (Kind::OneWay, Lane::Urgent);
    Frame { kind, lane, verb: COMPRESSED, request: 0, deadline_ms: 0, trace: 0, body: Bytes::new() }
}

pub(crate) struct Compressor {
    context: CCtx<'static>,
    /// Invariant: `waiting_bytes` is the sum of their lengths.
    waiting: VecDeque<Bytes>,
    waiting_bytes: usize,
    before: Counter,
    after: Counter,
}

impl Compressor {
    pub fn push(&mut self, piece: Bytes) {
        self.waiting_bytes += piece.len();
        self.waiting.push_back(piece);
    }

    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Compresses up to `COMPRESSED_PER_POLL` waiting bytes. The peer can read all of them from the result.
    pub fn step(&mut self) -> Result<Bytes, Disconnect> {
        let taken = self.waiting_bytes.min(COMPRESSED_PER_POLL);
        let (mut left, mut output) = (taken, Vec::new());
        while left > 0
            && let Some(piece) = self.waiting.front_mut()
        {
            let part = piece.split_to(piece.len().min(left));
            self.waiting.pop_front_if(|piece| piece.is_empty());
            left -= part.len();
            self.compress(&part, left == 0, &mut output)?;
        }
        self.waiting_bytes -= taken;
        self.before.inc_by(taken as u64);
        self.after.inc_by(output.len() as u64);
        Ok(output.into())
    }

    fn compress(&mut self, part: &[u8], flushes: bool, output: &mut Vec<u8>) -> Result<(), Disconnect> {
        let (mut input, directive) = (InBuffer::around(part), if flushes { ZSTD_e_flush } else { ZSTD_e_continue });
        loop {
            output.reserve(compress_bound(part.len()));
            let end = output.len();
            let held = (self.context.compress_stream2(&mut OutBuffer::around_pos(output, end), &mut input, directive))
                .map_err(|code| Disconnect::Broken(format!("compression failed: {}", get_error_name(code))))?;
            if input.pos() == part.len() && (!flushes || held == 0) {
                return Ok(());
            }
        }
    }
}

pub(crate) struct Decompressor {
    context: DCtx<'static>,
    /// Bytes from the socket that the context has not taken yet.
    pub input: BytesMut,
    /// The result of the last step. If it is full, the context may hold more.
    output: Vec<u8>,
}

impl Decompressor {
    pub fn new(input: BytesMut) -> Result<Self, Disconnect> {
        let mut context = DCtx::try_create().ok_or_else(|| Disconnect::Broken("no memory to decompress".into()))?;
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(garbage)?;
        Ok(Decompressor { context, input, output: Vec::with_capacity(READ_BYTES) })
    }

    /// Whether a further step needs bytes from the socket.
    pub fn is_drained(&self) -> bool {
        self.input.is_empty() && self.output.len() < self.output.capacity()
    }

    /// The next bytes of the stream, at most `READ_BYTES`.
    pub fn step(&mut self) -> Result<&[u8], Disconnect> {
        self.output.clear();
        let mut input = InBuffer::around(&self.input);
        self.context.decompress_stream(&mut OutBuffer::around(&mut self.output), &mut input).map_err(garbage)?;
        self.input.advance(input.pos());
        Ok(&self.output)
    }
}

fn garbage(code: usize) -> Disconnect {
    Disconnect::Garbage(format!("the compressed stream is invalid: {}", get_error_name(code)))
}

//! The receiver's side of the offers for one piece: it opens them, reads ahead within the rates and its memory, and ends them.

use super::{Control, Failure, Host, Piece, Writes, ask};
use crate::limits;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kula_resources::Buffer;
use kula_storage::engine::sstable::{Component, FileId};
use kula_types::{Mono, NodeId, TokenSpan};
use kula_wire::verbs::sstables::{FlushSince, Offer, OpenSstables, Opened, ReadSstable, SstableBytes, SteerOffer};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
};

/// Dropping this ends the offers.
pub(super) struct Sources<'a> {
    host: &'a dyn Host,
    control: &'a Control,
    pub offers: BTreeMap<NodeId, Offer>,
    /// The SSTable whose bytes have failed a check. Its node is told to scrub it.
    damaged: Option<(NodeId, FileId)>,
    /// Each unanswered read has a reference.
    unanswered: Arc<()>,
    kept: Mono,
    memory: Buffer,
}

/// Bytes of one SSTable that are wanted in order.
pub(super) struct Download {
    source: NodeId,
    file: FileId,
    /// The tokens that need these bytes.
    tokens: TokenSpan,
    unasked: VecDeque<(Component, Range<u64>)>,
    asked: VecDeque<(ReadSstable, LocalBoxFuture<'static, Option<SstableBytes>>)>,
}

/// The size of a read, and the reads that each download may have asked for.
#[derive(Clone, Copy)]
struct ReadAhead {
    bytes: u64,
    reads: usize,
}

impl Download {
    pub fn new(
        source: NodeId,
        file: FileId,
        tokens: TokenSpan,
        extents: impl IntoIterator<Item = (Component, Range<u64>)>,
    ) -> Download {
        let unasked = extents.into_iter().filter(|(_, extent)| !extent.is_empty()).collect();
        Download { source, file, tokens, unasked, asked: VecDeque::new() }
    }
}

impl<'a> Sources<'a> {
    pub async fn open(host: &'a dyn Host, piece: &Piece, control: &'a Control) -> Result<Sources<'a>, Failure> {
        let (offers, unanswered) = Default::default();
        let mut sources =
            Sources { host, control, offers, damaged: None, unanswered, kept: host.now(), memory: host.buffer() };
        for source in BTreeSet::from_iter(piece.ranges.iter().flat_map(|range| range.sources.clone())) {
            let ranges = piece.ranges.iter().filter(|range| range.sources.contains(&source));
            let spans = ranges.map(|range| range.tokens.into()).collect();
            let flush = match piece.writes {
                Writes::OfRingsBefore(version) => FlushSince::Ring(version),
                // Half of the time, because the source's clock may run at another speed.
                Writes::Before { time, .. } => {
                    FlushSince::MillisAgo(u64::try_from(host.now().since(time).as_millis() / 2).unwrap_or(0))
                }
            };
            let open = OpenSstables { ring_version: piece.ring_version, flush, table: piece.table, spans };
            let began = host.now();
            let offer = loop {
                match ask(host, source, &open, Arc::default()).await {
                    Some(Opened::Offer(offer)) => break offer,
                    Some(Opened::Unavailable(tokens)) => return Err(Failure::NeedsRows(tokens)),
                    Some(Opened::NotYet) if host.ring().version > piece.ring_version => return Err(Failure::silent()),
                    Some(Opened::NotYet) => sources.pause(source, began).await?,
                    None => return Err(Failure::Unanswered(source)),
                }
            };
            sources.offers.insert(source, offer);
        }
        Ok(sources)
    }

    /// The next bytes of `downloads[wanted]`; None at its end. The others are read ahead meanwhile.
    pub async fn next(&mut self, downloads: &mut [Download], wanted: usize) -> Result<Option<Bytes>, Failure> {
        let ahead =
            self.read_ahead(downloads.iter().filter(|it| !it.unasked.is_empty() || !it.asked.is_empty()).count());
        while downloads[wanted].asked.is_empty() && !downloads[wanted].unasked.is_empty() {
            self.go_on()?;
            if let Err(wait) = self.ask_next(&mut downloads[wanted], ahead) {
                self.host.sleep(wait.min(limits::TICK)).await;
            }
        }
        // The wanted download comes first, so that a slow rate does not leave it without bytes.
        let (before, from) = downloads.split_at_mut(wanted);
        'ahead: for download in from.iter_mut().chain(before) {
            while download.asked.len() < ahead.reads && !download.unasked.is_empty() {
                let is_busy = Arc::strong_count(&self.unanswered) > limits::READS_UNANSWERED_MAX;
                if is_busy || self.ask_next(download, ahead).is_err() {
                    break 'ahead;
                }
            }
        }
        // Answers that are already here must not keep the thread from its mailbox.
        yield_once().await;
        self.go_on()?;
        let download = &mut downloads[wanted];
        let Some((read, answer)) = download.asked.pop_front() else { return Ok(None) };
        let bytes = self.bytes_of(download, &read, answer).await?;
        self.control.received_bytes.fetch_add(bytes.len() as u64, Relaxed);
        Ok(Some(bytes))
    }

    /// Notes that a download's bytes are not those of an SSTable.
    pub fn found_damage(&mut self, download: &Download) -> Failure {
        self.damaged = Some((download.source, download.file));
        Failure::NeedsRows(download.tokens.into())
    }

    /// Waits for an answer, and repeats the read while its source is busy or its link is down.
    async fn bytes_of(
        &mut self,
        download: &Download,
        read: &ReadSstable,
        mut answer: LocalBoxFuture<'static, Option<SstableBytes>>,
    ) -> Result<Bytes, Failure> {
        let began = self.host.now();
        loop {
            match answer.await {
                Some(SstableBytes::Bytes(bytes)) if bytes.0.len() as u64 == read.extent.end - read.extent.start => {
                    return Ok(bytes.0);
                }
                Some(SstableBytes::Bytes(_) | SstableBytes::Unreadable) => return Err(self.found_damage(download)),
                Some(SstableBytes::Gone) => return Err(Failure::silent()),
                Some(SstableBytes::NotYet) | None => self.pause(download.source, began).await?,
            }
            answer = ask(self.host, download.source, read, self.unanswered.clone());
        }
    }

    /// Asks for a download's next bytes. The error is the time until the rates may allow that.
    fn ask_next(&self, download: &mut Download, ahead: ReadAhead) -> Result<(), std::time::Duration> {
        let Some((component, left)) = download.unasked.front_mut() else { return Ok(()) };
        let extent = left.start..left.end.min(left.start.saturating_add(ahead.bytes));
        self.host.admit(extent.end - extent.start)?;
        left.start = extent.end;
        let component = (0..).zip(Component::FRAMED).find(|(_, it)| it == component).map_or(u8::MAX, |(at, _)| at);
        let read = ReadSstable { offer: self.offers[&download.source].id, file: download.file.0, component, extent };
        let answer = ask(self.host, download.source, &read, self.unanswered.clone());
        download.asked.push_back((read, answer));
        download.unasked.pop_front_if(|(_, left)| left.is_empty());
        Ok(())
    }

    /// Divides the memory among the downloads. Each has at least one read that is being merged, and one that is asked for.
    fn read_ahead(&mut self, downloads: usize) -> ReadAhead {
        let each = self.memory.allowed(limits::READ_AHEAD_BYTES) / downloads.max(1);
        let bytes_max = if self.host.is_paced() { limits::PAGE_BYTES as u64 } else { limits::READ_BYTES_MAX };
        let bytes = (each as u64 / 2).clamp(limits::READ_BYTES_MIN, bytes_max);
        let bytes =
            if kula_fault::buggify(kula_fault::Site::FetchedPageShort) { limits::READ_BYTES_SHORT } else { bytes };
        let read_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let reads = (each / read_bytes).clamp(2, limits::READS_UNANSWERED_MAX + 1) - 1;
        self.memory.set(downloads * (reads + 1) * read_bytes);
        ReadAhead { bytes, reads }
    }

    /// Waits before a request is repeated. Fails once the source has kept this node waiting since `began` for too long.
    async fn pause(&mut self, source: NodeId, began: Mono) -> Result<(), Failure> {
        if self.host.now().since(began) >= limits::SOURCE_PATIENCE {
            return Err(Failure::Unanswered(source));
        }
        self.host.sleep(limits::RETRY).await;
        self.go_on()
    }

    /// Fails if the piece is cancelled. Otherwise keeps the offers alive, also those that are not read now.
    pub fn go_on(&mut self) -> Result<(), Failure> {
        if self.host.now().since(self.kept) >= limits::OFFER_KEPT_EVERY {
            self.kept = self.host.now();
            for (source, offer) in &self.offers {
                drop(ask(self.host, *source, &SteerOffer::Keep { offer: offer.id }, Arc::default()));
            }
        }
        self.control.check()
    }
}

impl Drop for Sources<'_> {
    fn drop(&mut self) {
        for (source, offer) in &self.offers {
            let damaged = self.damaged.filter(|(at, _)| at == source).map(|(_, file)| file.0);
            drop(ask(self.host, *source, &SteerOffer::End { offer: offer.id, damaged }, Arc::default()));
        }
    }
}

async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

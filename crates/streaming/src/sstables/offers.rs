//! The source's side: it says how large its tables are, keeps SSTables readable for a receiver, and serves their bytes.

use super::{
    Host, ask_shards, bytes_within,
    mutant::{Mutant, planted},
};
use crate::limits;
use futures::future::LocalBoxFuture;
use kula_actor::Reply;
use kula_storage::{
    Flush, MoveRequest,
    engine::{
        self,
        sstable::{Component, FileId, SstableMeta},
    },
};
use kula_transport::Inbound;
use kula_types::{Map, Mono, NodeId, TableId, TokenSet, TokenSpan};
use kula_wire::{
    Blob,
    verbs::sstables::{
        AskSizes, FlushSince, Offer, OfferedSstable, OpenSstables, Opened, ReadSstable, Sizes, SstableBytes,
        SteerOffer, TableSizes,
    },
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

pub struct Offers {
    host: Rc<dyn Host>,
    open: RefCell<BTreeMap<u64, OpenOffer>>,
    /// The version of the ring and the time at which the latest finished flush began.
    flushed: Cell<Option<(u64, Mono)>>,
    /// The sum of the shards' `healings` before a finished flush.
    healings_flushed: Cell<u64>,
}

struct OpenOffer {
    receiver: NodeId,
    used: Mono,
    sstables: Map<FileId, Arc<engine::OfferedSstable>>,
}

impl Offers {
    pub fn new(host: Rc<dyn Host>) -> Rc<Offers> {
        Rc::new(Offers { host, open: RefCell::default(), flushed: Cell::new(None), healings_flushed: Cell::new(0) })
    }

    /// Serves a peer's request, and returns the task that does the rest of that. The error is a request for somebody else.
    pub fn serve(self: &Rc<Self>, inbound: Inbound) -> Result<Option<LocalBoxFuture<'static, ()>>, Box<Inbound>> {
        let (offers, from) = (self.clone(), inbound.from);
        if let Ok(read) = inbound.read::<ReadSstable>() {
            self.read(from, read, inbound.reply_of::<ReadSstable>());
        } else if let Ok(steer) = inbound.read::<SteerOffer>() {
            self.steer(from, steer);
            inbound.reply_of::<SteerOffer>().send(());
        } else if let Ok(open) = inbound.read::<OpenSstables>() {
            let reply = inbound.reply_of::<OpenSstables>();
            return Ok(Some(Box::pin(async move { offers.offer(from, open, reply).await })));
        } else if let Ok(ask) = inbound.read::<AskSizes>() {
            let reply = inbound.reply_of::<AskSizes>();
            return Ok(Some(Box::pin(async move { offers.tell_sizes(&ask, reply).await })));
        } else {
            return Err(Box::new(inbound));
        }
        Ok(None)
    }

    async fn tell_sizes(&self, ask: &AskSizes, reply: Reply<Sizes>) {
        let host = &*self.host;
        let list = |shard, reply| host.tell_shard(shard, MoveRequest::List { reply });
        let Some(lists) = ask_shards(host, list).await else { return };
        let mut by_table = BTreeMap::<TableId, Vec<SstableMeta>>::new();
        lists.into_iter().flatten().for_each(|meta| by_table.entry(meta.table).or_default().push(meta));
        let schema = host.schema();
        let sizes = |(table, sstables): (TableId, Vec<SstableMeta>)| {
            let keyspace = schema.table(table)?.keyspace.as_str();
            let ranges = (0..).zip(&ask.ranges).filter(|(_, (of, _))| of == keyspace);
            let ranges =
                Vec::from_iter(ranges.map(|(index, (_, span))| (index, bytes_within(&sstables, (*span).into()))));
            let bytes: u64 = ranges.iter().map(|(_, bytes)| bytes).sum();
            (bytes >= ask.bytes_min.max(1)).then_some(TableSizes { table, ranges })
        };
        reply.send(Sizes { tables: by_table.into_iter().filter_map(sizes).collect() });
    }

    /// Answers, and then waits until the offer has ended.
    async fn offer(&self, receiver: NodeId, open: OpenSstables, reply: Reply<Opened>) {
        let id = match self.open(receiver, open).await {
            Ok(offer) => {
                let id = offer.id;
                reply.send(Opened::Offer(offer));
                id
            }
            Err(refusal) => return reply.send(refusal),
        };
        let used = || self.open.borrow().get(&id).map(|offer| offer.used);
        while let Some(idle) = used().map(|used| self.host.now().since(used)) {
            match limits::OFFER_IDLE.checked_sub(idle).filter(|left| !left.is_zero()) {
                Some(left) => self.host.sleep(left).await,
                None => self.end(id, None),
            }
        }
    }

    async fn open(&self, receiver: NodeId, open: OpenSstables) -> Result<Offer, Opened> {
        let (host, table) = (&*self.host, open.table);
        let spans: Arc<[TokenSpan]> = open.spans.iter().map(|span| (*span).into()).collect();
        let all = || Opened::Unavailable(spans.iter().copied().collect());
        let is_in_order = spans.iter().all(|it| it.first <= it.last) && spans.is_sorted_by(|a, b| a.last < b.first);
        if !is_in_order {
            return Err(all());
        }
        let is_refused = || {
            let ring = host.ring();
            let has_moved = spans.iter().any(|span| ring.all_owned_since(span.first, span.last) > open.ring_version);
            has_moved || self.open.borrow().len() >= limits::OFFERS_MAX
        };
        let flushed = self.flushed.get();
        let (known, is_flushed) = match open.flush {
            FlushSince::Ring(since) => (since, flushed.is_some_and(|(version, _)| version >= since)),
            FlushSince::MillisAgo(millis) => {
                (open.ring_version, flushed.is_some_and(|(_, at)| host.now().since(at) < Duration::from_millis(millis)))
            }
        };
        if host.ring().version < known || is_refused() {
            return Err(Opened::NotYet);
        }
        if !is_flushed && !self.flush().await? {
            // Rows can still be read on a disk that is too full for a flush.
            return Err(all());
        }
        let ask = |shard, reply| {
            host.tell_shard(shard, MoveRequest::Offer { table, spans: spans.clone(), disk: host.disk(), reply });
        };
        let of_shards = ask_shards(host, ask).await.ok_or(Opened::NotYet)?;
        // Ring and schema are read after the SSTables, so they know every clean-up and purge that those have had.
        let schema = host.schema();
        if is_refused() {
            return Err(Opened::NotYet);
        }
        let of_schema = schema.table(table).filter(|it| host.restoring().is_source(it, host.me())).ok_or_else(all)?;
        let unavailable: TokenSet = of_shards.iter().flat_map(|it| it.unavailable.spans()).copied().collect();
        if !unavailable.is_empty() {
            return Err(Opened::Unavailable(unavailable));
        }
        let mut healings = of_shards.iter().map(|offer| offer.healings).sum();
        if planted(Mutant::HealedRowsNotOffered) {
            healings = 0;
        }
        if healings != self.healings_flushed.get() {
            if !self.flush().await? {
                return Err(all());
            }
            self.healings_flushed.set(healings);
            return Err(Opened::NotYet);
        }
        let sstables = Vec::from_iter(of_shards.into_iter().flat_map(|offer| offer.sstables));
        let seals = spans.iter().flat_map(|span| of_schema.seals_over(*span));
        let offer = Offer {
            // At random, so that a receiver's word about an offer from before a restart ends no other.
            id: host.disk().salt().map_err(|_| Opened::NotYet)?,
            shards: host.sharding().shards(),
            shard_bits: host.sharding().bits(),
            seals: seals.map(|(span, seal)| (span.into(), seal)).collect(),
            sstables: sstables.iter().map(|sstable| described(sstable)).collect(),
        };
        let sstables = sstables.into_iter().map(|sstable| (sstable.meta().file, sstable)).collect();
        self.open.borrow_mut().insert(offer.id, OpenOffer { receiver, used: host.now(), sstables });
        Ok(offer)
    }

    /// Brings all writes that the replicas have accepted into SSTables. Returns false if a shard cannot flush.
    async fn flush(&self) -> Result<bool, Opened> {
        let (host, (reply, is_settled)) = (&*self.host, Reply::pair());
        let began = Some((host.ring().version, host.now()));
        host.settle(reply);
        if is_settled.await != Ok(true) {
            return Err(Opened::NotYet);
        }
        if planted(Mutant::MemtableNotOffered) {
            return Ok(true);
        }
        let flushed = ask_shards(host, |shard, reply| host.flush(shard, Flush { reply })).await;
        let is_flushed = flushed.ok_or(Opened::NotYet)?.iter().all(Result::is_ok);
        if is_flushed {
            self.flushed.set(began.max(self.flushed.get()));
        }
        Ok(is_flushed)
    }

    fn read(&self, from: NodeId, read: ReadSstable, reply: Reply<SstableBytes>) {
        let ReadSstable { offer, file, component, extent } = read;
        let Some(sstable) = self.using(from, offer, |offer| offer.sstables.get(&FileId(file)).cloned()).flatten()
        else {
            return reply.send(SstableBytes::Gone);
        };
        let is_bounded = extent.end.saturating_sub(extent.start) <= limits::READ_BYTES_MAX;
        let Some(&component) = Component::FRAMED.get(usize::from(component)).filter(|_| is_bounded) else {
            return reply.send(SstableBytes::Unreadable);
        };
        let reply = Reply::new(move |read| {
            reply.send(match read {
                Ok(Some(bytes)) => SstableBytes::Bytes(Blob(bytes)),
                Ok(None) => SstableBytes::Unreadable,
                Err(kula_actor::Lost) => SstableBytes::NotYet,
            });
        });
        self.host.tell_shard(sstable.shard, MoveRequest::Read { sstable, component, extent, reply });
    }

    fn steer(&self, from: NodeId, steer: SteerOffer) {
        let (SteerOffer::Keep { offer } | SteerOffer::End { offer, .. }) = steer;
        if let (Some(()), SteerOffer::End { damaged, .. }) = (self.using(from, offer, |_| ()), steer) {
            self.end(offer, damaged.map(FileId));
        }
    }

    /// Notes that a receiver uses its offer; None if it has no such offer.
    fn using<T>(&self, receiver: NodeId, id: u64, look: impl FnOnce(&OpenOffer) -> T) -> Option<T> {
        let mut open = self.open.borrow_mut();
        let offer = open.get_mut(&id).filter(|offer| offer.receiver == receiver)?;
        offer.used = self.host.now();
        Some(look(offer))
    }

    fn end(&self, id: u64, damaged: Option<FileId>) {
        let offer = self.open.borrow_mut().remove(&id);
        let mut by_shard = BTreeMap::<u16, Vec<_>>::new();
        for sstable in offer.into_iter().flat_map(|offer| offer.sstables.into_values()) {
            by_shard.entry(sstable.shard).or_default().push(sstable);
        }
        for (shard, sstables) in by_shard {
            self.host.tell_shard(shard, MoveRequest::Release { sstables, damaged });
        }
    }
}

fn described(sstable: &engine::OfferedSstable) -> OfferedSstable {
    OfferedSstable {
        entry: Blob(sstable.meta().to_bytes().to_vec().into()),
        can_be_copied: sstable.can_be_copied(),
        highest_timestamp: sstable.highest_timestamp(),
        highest_tombstone: sstable.highest_tombstone(),
        ceiling: sstable.ceiling(),
        extents: sstable.extents.clone(),
    }
}

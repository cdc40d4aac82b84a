//! The identity of a mutation, and the total order of last-writer-wins (`docs/mechanism/cell.md`).

use crate::{Horizon, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, fmt};

/// The coordinator that minted a dot: 48 random bits that are drawn at every start and restart of a coordinator, below 16
/// bits that tell its node (ADR 16). It is never stored or reused, so a restored or copied node needs no detection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(pub u64);

/// A mutation's id (*Mid*), minted once by its first coordinator; forwards, retries and hints reuse it.
///
/// `seq` runs on across epochs and alone identifies a dot of its actor; `epoch` is the epoch of the table's seal
/// as the minter knew it (`Seal::epoch`). Ordered by (actor, seq, epoch).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Dot {
    actor: Actor,
    epoch: u32,
    seq: u64,
}

/// Errors of making a dot from a sequence and an epoch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DotError {
    #[error("a dot's sequence is 1 to 2^40 - 1, this one is {seq}")]
    Seq { seq: u64 },
    #[error("a dot's epoch is below 2^24, this one is {epoch}")]
    Epoch { epoch: u32 },
}

impl Actor {
    /// A new actor of `node`.
    pub fn of(node: NodeId, random: u64) -> Self {
        Actor(u64::from(mark(node)) << 48 | random >> 16)
    }

    /// Whether `node` may have drawn this actor. One in 65,536 other nodes has the same mark.
    pub fn may_be_of(self, node: NodeId) -> bool {
        self.0 >> 48 == u64::from(mark(node))
    }
}

/// The bits by which a node's actors are told. All parts of the id count, because some of a uuid's bits are fixed.
fn mark(node: NodeId) -> u16 {
    let (words, _) = node.0.as_bytes().as_chunks::<2>();
    words.iter().fold(0, |mark, word| mark ^ u16::from_be_bytes(*word))
}

impl Dot {
    pub const SEQ_MAX: u64 = (1 << 40) - 1;
    pub const EPOCH_MAX: u32 = (1 << 24) - 1;

    pub const fn new(actor: Actor, epoch: u32, seq: u64) -> Result<Self, DotError> {
        if seq == 0 || seq > Self::SEQ_MAX {
            return Err(DotError::Seq { seq });
        }
        if epoch > Self::EPOCH_MAX {
            return Err(DotError::Epoch { epoch });
        }
        Ok(Dot { actor, epoch, seq })
    }

    pub const fn actor(self) -> Actor {
        self.actor
    }

    pub const fn epoch(self) -> u32 {
        self.epoch
    }

    pub const fn seq(self) -> u64 {
        self.seq
    }
}

impl Ord for Dot {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.actor, self.seq, self.epoch).cmp(&(other.actor, other.seq, other.epoch))
    }
}

impl PartialOrd for Dot {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            0 => write!(f, "{:?}:{}", self.actor, self.seq),
            epoch => write!(f, "{:?}:{}e{epoch}", self.actor, self.seq),
        }
    }
}

/// The order of last-writer-wins and of floors: (timestamp, mutation id), a total order.
///
/// Two kinds of keys are not dots: `delete_at` is above every dot at its timestamp, so that a delete wins a tie, and
/// `before` is just below a dot, so that a replacement of a collection does not delete itself.
///
/// The keys `of_client` lie together, above all other writes of their timestamp. No floor lies between them, because the values
/// and not the keys decide which of them wins (`ties_with`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    ts: Timestamp,
    mid: Mid,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Mid {
    /// (actor, epoch, seq) where seq may be 0: the place before an actor's first dot. The bits above the 40 of seq hold the rank.
    At(Actor, u32, u64),
    /// A delete, with its epoch.
    Max(u32),
}

/// Actor under which codecs store a delete that has an epoch, with the sequence 0.
const DELETER: Actor = Actor(u64::MAX);

const RANK_SHIFT: u32 = Dot::SEQ_MAX.count_ones();
/// The rank of `Key::above_writes`. All ranks between 0 and this one belong to clients' timestamps.
const RANK_MAX: u64 = (1 << 23) - 1;

impl Mid {
    fn order(self) -> (u64, u64, u64, u32) {
        match self {
            Mid::At(actor, epoch, seq) => (seq >> RANK_SHIFT, actor.0, seq, epoch),
            Mid::Max(epoch) => (u64::MAX, 0, 0, epoch),
        }
    }
}

impl Ord for Mid {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order().cmp(&other.order())
    }
}

impl PartialOrd for Mid {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key {
    /// A write's own key.
    pub const fn of(ts: Timestamp, dot: Dot) -> Self {
        Key { ts, mid: Mid::At(dot.actor, dot.epoch, dot.seq) }
    }

    /// The key of a value whose timestamp a client gave (cluster format 8). `content_type` is the hash of a content type that
    /// is written with it. The hash is compared before the value, so a value and its content type win or lose together.
    pub const fn of_client(ts: Timestamp, dot: Dot, content_type: Option<u64>) -> Self {
        let rank = if let Some(hash) = content_type { 2 + hash % (RANK_MAX - 2) } else { 1 };
        Key::of(ts, dot).ranked(rank)
    }

    /// A key of the same timestamp and epoch that wins against this one and all that tie with it, and is no delete.
    pub const fn above_writes(self) -> Self {
        let rank = if self.is_of_client() { RANK_MAX } else { self.rank() };
        Key { ts: self.ts, mid: Mid::At(Actor(u64::MAX), self.epoch(), Dot::SEQ_MAX) }.ranked(rank)
    }

    /// A floor that hides the writes before `ts`, and none with that timestamp.
    pub const fn below_writes(ts: Timestamp, epoch: u32) -> Self {
        Key { ts, mid: Mid::At(Actor(0), epoch, 0) }
    }

    /// The key of the same value in a mutation with another timestamp and id.
    pub const fn moved_to(self, ts: Timestamp, dot: Dot) -> Self {
        Key::of(ts, dot).ranked(self.rank())
    }

    const fn ranked(mut self, rank: u64) -> Self {
        if let Mid::At(_, _, seq) = &mut self.mid {
            *seq |= rank << RANK_SHIFT;
        }
        self
    }

    /// 0 unless a client gave the timestamp.
    pub const fn rank(self) -> u64 {
        if let Mid::At(_, _, seq) = self.mid { seq >> RANK_SHIFT } else { 0 }
    }

    pub const fn is_of_client(self) -> bool {
        matches!(self.rank(), 1..RANK_MAX)
    }

    /// Whether clients gave both writes the same timestamp, so that only their values tell which one wins.
    #[inline]
    pub fn ties_with(self, other: Key) -> bool {
        self.ts == other.ts && self.is_of_client() && other.is_of_client()
    }

    /// Whether a value with this key wins against every value with the other.
    #[inline]
    pub fn beats(self, other: Key) -> bool {
        self > other && !self.ties_with(other)
    }

    /// (t, MAX_MID): a delete at t, above every write at t.
    pub const fn delete_at(ts: Timestamp) -> Self {
        Key::delete_in(ts, 0)
    }

    /// A delete that was made in `epoch`. Of two with one timestamp the later epoch wins, so a retry prolongs the grace.
    pub const fn delete_in(ts: Timestamp, epoch: u32) -> Self {
        Key { ts, mid: Mid::Max(epoch) }
    }

    /// The epoch in which the write was made; 0 if only its timestamp tells its age.
    pub const fn epoch(self) -> u32 {
        match self.mid {
            Mid::At(_, epoch, _) | Mid::Max(epoch) => epoch,
        }
    }

    /// Whether the write was made before the round of this horizon.
    pub fn is_below(self, horizon: Horizon) -> bool {
        if self.epoch() == 0 { self.ts <= horizon.date } else { self.epoch() < horizon.epoch }
    }

    /// (t, pred(mid)): a floor that spares the mutation that sets it.
    pub const fn before(ts: Timestamp, dot: Dot) -> Self {
        Key { ts, mid: Mid::At(dot.actor, dot.epoch, dot.seq - 1) }
    }

    pub const fn ts(self) -> Timestamp {
        self.ts
    }

    /// The id of the mutation that has this key; None for a key that is not a dot.
    pub fn dot(self) -> Option<Dot> {
        let (actor, epoch, seq) = self.parts().1?;
        Dot::new(actor, epoch, seq & Dot::SEQ_MAX).ok()
    }

    /// The parts for a codec. `None` stands for `MAX_MID`, and a seq of 0 sorts before an actor's first dot. The seq
    /// includes the rank.
    pub const fn parts(self) -> (Timestamp, Option<(Actor, u32, u64)>) {
        match self.mid {
            Mid::At(actor, epoch, seq) => (self.ts, Some((actor, epoch, seq))),
            Mid::Max(0) => (self.ts, None),
            Mid::Max(epoch) => (self.ts, Some((DELETER, epoch, 0))),
        }
    }

    /// The inverse of `parts`, for decoders: bounds are checked.
    pub const fn from_parts(ts: Timestamp, mid: Option<(Actor, u32, u64)>) -> Result<Self, DotError> {
        match mid {
            None => Ok(Key::delete_at(ts)),
            Some((_, _, seq)) if seq > Dot::SEQ_MAX && (seq >> RANK_SHIFT > RANK_MAX || seq & Dot::SEQ_MAX == 0) => {
                Err(DotError::Seq { seq })
            }
            Some((_, epoch, _)) if epoch > Dot::EPOCH_MAX => Err(DotError::Epoch { epoch }),
            Some((DELETER, epoch @ 1.., 0)) => Ok(Key::delete_in(ts, epoch)),
            Some((actor, epoch, seq)) => Ok(Key { ts, mid: Mid::At(actor, epoch, seq) }),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.mid {
            Mid::At(actor, epoch, seq) if self.rank() > 0 => {
                write!(f, "{:?}@{actor:?}:{}e{epoch} rank {}", self.ts, seq & Dot::SEQ_MAX, self.rank())
            }
            Mid::At(actor, 0, seq) => write!(f, "{:?}@{actor:?}:{seq}", self.ts),
            Mid::At(actor, epoch, seq) => write!(f, "{:?}@{actor:?}:{seq}e{epoch}", self.ts),
            Mid::Max(0) => write!(f, "{:?}@max", self.ts),
            Mid::Max(epoch) => write!(f, "{:?}@max e{epoch}", self.ts),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_actor_tells_its_node_and_no_two_are_equal() {
        let node = |id: &str| NodeId(id.parse().unwrap());
        // Uuids as they are drawn, and two that differ in their last bits alone.
        let nodes = [
            node("7f2c1a9e-0c4b-4d3e-9a51-6b0e8d21c3f4"),
            node("0d9b7c55-e1f2-4a60-8c3d-27a4be905611"),
            node("00000000-0000-0000-0000-000000000001"),
            node("00000000-0000-0000-0000-000000000002"),
        ];
        for of in nodes {
            let actor = Actor::of(of, u64::MAX);
            assert_eq!(nodes.into_iter().filter(|node| actor.may_be_of(*node)).collect::<Vec<_>>(), [of]);
            assert_ne!(actor, Actor::of(of, u64::MAX - (1 << 16)));
        }
    }

    #[test]
    fn a_delete_wins_its_tie_and_a_replacement_spares_itself() {
        let ts = Timestamp::from_micros(10).unwrap();
        let dot = |actor, seq| Dot::new(Actor(actor), 0, seq).unwrap();
        let write = Key::of(ts, dot(u64::MAX, Dot::SEQ_MAX));
        assert!(Key::delete_at(ts) > write);
        assert!(Key::delete_at(ts) < Key::of(ts.next(), dot(0, 1)));
        assert!(Key::before(ts, dot(7, 1)) < Key::of(ts, dot(7, 1)));
        assert!(Key::before(ts, dot(7, 2)) >= Key::of(ts, dot(7, 1)));
        assert_eq!(write.dot(), Some(dot(u64::MAX, Dot::SEQ_MAX)));
        assert_eq!((Key::delete_at(ts).dot(), Key::before(ts, dot(7, 1)).dot()), (None, None));
        assert!(Dot::new(Actor(1), 0, 0).is_err() && Dot::new(Actor(1), 1 << 24, 1).is_err());
    }

    #[test]
    fn the_keys_of_clients_lie_between_the_other_writes_and_the_deletes_of_their_timestamp() {
        let ts = Timestamp::from_micros(10).unwrap();
        let [first, last] = [(0, 1), (u64::MAX, Dot::SEQ_MAX)].map(|(by, seq)| Dot::new(Actor(by), 3, seq).unwrap());
        let (plain, typed) = (Key::of_client(ts, first, None), Key::of_client(ts, last, Some(RANK_MAX - 3)));
        let keys = [Key::of(ts, last), plain, typed, plain.above_writes(), Key::delete_at(ts)];
        assert!(keys.is_sorted_by(|one, other| one < other), "{keys:?}");
        assert_eq!(keys.map(|key| key.ties_with(plain)), [false, true, true, false, false]);
        assert_eq!(keys.map(|key| key.beats(plain)), [false, false, false, true, true]);
        assert_eq!(keys.map(|key| Key::from_parts(ts, key.parts().1)), keys.map(Ok));
        assert_eq!((typed.dot(), typed.moved_to(ts, first).rank()), (Some(last), typed.rank()));
        for seq in [1 << RANK_SHIFT, 1 << 63 | 1] {
            assert_eq!(Key::from_parts(ts, Some((Actor(1), 0, seq))), Err(DotError::Seq { seq }));
        }
    }

    #[test]
    fn a_delete_with_an_epoch_keeps_its_rank_and_is_as_old_as_its_epoch() {
        let ts = Timestamp::from_micros(5).unwrap();
        let dot = |actor, seq| Dot::new(Actor(actor), 9, seq).unwrap();
        let delete = Key::delete_in(ts, 7);
        assert!([Key::of(ts, dot(u64::MAX, 9)), Key::delete_at(ts), delete, Key::of(ts.next(), dot(0, 1))].is_sorted());
        assert_eq!((Key::from_parts(ts, delete.parts().1), delete.dot()), (Ok(delete), None));
        let below = |epoch, date| [delete, Key::delete_at(ts)].map(|key| key.is_below(Horizon { epoch, date }));
        assert_eq!([below(7, Timestamp::MAX), below(8, Timestamp::MIN)], [[false, true], [true, false]]);
    }
}

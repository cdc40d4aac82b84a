//! Translates requests and answers to and from the wire format, for both the sending and the receiving node.
//!
//! The bytes of a mutation are copied out of the peer's frame once (`kula_wire::Blob`). Otherwise a small value kept by
//! storage would hold the whole read buffer in memory.

use crate::{
    Fence, Origin, RangePage, ReplicaError, ReplicaOp, ReplicaRead, ReplicaRequest, Response, ResponseReply, Wanted,
    read_parts::{as_of_received, as_of_sent, bound, cells_of, cells_sent, slice_of, slices_of, slices_sent},
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_index::{CandidatePage, IndexId, IndexQuery, RowSet, Sought, TermRange, encoded_ranges};
use kula_lattice::{
    Basis, Columns, Digest, Partition, SliceLimit, SlicePage,
    codec::{Input, decode_partition, encode_partition},
};
use kula_storage::engine::SearchSpan;
use kula_transport::{BodyReply, Inbound, Outbound, TransportError};
use kula_types::{ClusteringKey, DecoratedKey, Key, Mono, Overload, PartitionKey, SealVersion, Token, span::micros};
use kula_wire::{
    Blob, Lane, MessageError, Verb, decode_answer, encode, encode_answer,
    verbs::replica::{self as verbs, AnyRead, Refused, Served},
};
use std::{sync::Arc, time::Duration};

/// The encoded acknowledgement of a write, which is the most frequent answer.
const APPLIED: &[u8] = &[0, 0];
/// Room for the flags, the floor and the count before the rows of an encoded partition.
const PARTITION_HEAD_BYTES: usize = 48;

#[derive(Debug)]
struct Encoded {
    verb: u16,
    lane: Lane,
    body: Bytes,
}

/// Encodes a request for the replica named `peer`. None if the request cannot be sent; then it is already answered with
/// the reason. If a sent request is lost, it is answered as refused only if the peer certainly did nothing. Otherwise
/// its reply is dropped, which means *unknown*.
pub fn outbound(request: ReplicaRequest, token: Token, peer: Arc<str>, now: Mono) -> Option<Outbound<BodyReply>> {
    let ReplicaRequest { from: _, fence, deadline, op, reply } = request;
    let refused = if deadline <= now {
        ReplicaError::Expired
    } else {
        match encode_op(fence, token, &op, now) {
            Ok(Encoded { verb, lane, body }) => {
                let is_search = matches!(op, ReplicaOp::Search(_));
                let (deadline, reply) = (Some(deadline), Some(outcome_reply(peer, is_search, reply)));
                return Some(Outbound { lane, verb, body, deadline, trace: 0, reply });
            }
            Err(MessageError::TooLarge { bytes, max }) => ReplicaError::TooLarge { bytes, max },
            // Neither error occurs when plain structs are encoded.
            Err(MessageError::Malformed | MessageError::Trailing { .. }) => ReplicaError::Malformed,
        }
    };
    reply.send(Err(refused));
    None
}

/// Decodes the peer's answer and passes the outcome on.
fn outcome_reply(peer: Arc<str>, is_search: bool, reply: ResponseReply) -> BodyReply {
    Reply::new(move |answer: Result<Result<Bytes, TransportError>, Lost>| {
        let served = match answer {
            Ok(Ok(body)) => decode_answer(&body).ok().and_then(|answer: verbs::ReplicaResult| match answer {
                Ok(Served::Range(page)) if is_search => Some(Ok(Response::Candidates(candidates_of(page)))),
                answer => outcome_of(&peer, answer),
            }),
            Ok(Err(error)) => not_begun(error).map(Err),
            Err(Lost) => None,
        };
        // Any other loss drops the reply, because it is unknown whether the request was served.
        if let Some(served) = served {
            reply.send(served);
        }
    })
}

/// The verb for another node's replica, for `op` of a key with this token.
fn encode_op(fence: Fence, token: Token, op: &ReplicaOp, now: Mono) -> Result<Encoded, MessageError> {
    match op {
        ReplicaOp::Apply { mutation, origin } => {
            let (fence, mutation) = (fence.into(), mutation.clone().into());
            let apply = verbs::Apply { fence, token, mutation, origin: origin_sent(*origin, now) };
            match origin.basis() {
                None => encoded(&apply),
                Some(basis) => encoded(&verbs::ApplyWatched { apply, read: basis_sent(basis) }),
            }
        }
        ReplicaOp::KeepGuest { owner, mutation } => {
            encoded(&verbs::KeepGuest { fence: fence.into(), owner: *owner, token, mutation: mutation.clone().into() })
        }
        ReplicaOp::Read(ReplicaRead {
            of_guests,
            table,
            key,
            slice,
            slices,
            wanted,
            digests_page,
            now,
            columns,
            sealed,
            as_of,
            wants_age,
        }) => {
            let read = verbs::Read {
                fence: fence.into(),
                table: *table,
                token,
                key: key.0.clone().into(),
                from: bound(&slice.from),
                to: bound(&slice.to),
                answer: wanted_sent(wanted, *digests_page),
                now: *now,
            };
            let parts = |read| verbs::ReadParts {
                read,
                of_guests: *of_guests,
                slices: slices.as_ref().map(slices_sent).unwrap_or_default(),
                cells: columns.as_ref().map(cells_sent),
            };
            let read = match columns {
                _ if as_of.is_some() || *wants_age => {
                    AnyRead::Isolated { parts: parts(read), as_of: as_of.map(as_of_sent), wants_age: *wants_age }
                }
                _ if slices.is_some() || columns.as_ref().is_some_and(|it| !it.are_whole_columns()) => {
                    AnyRead::Parts(parts(read))
                }
                _ if *of_guests => AnyRead::Guests(verbs::ReadGuests { read }),
                Some(columns) => {
                    let whole_bytes_max = wide(columns.whole_bytes_max());
                    AnyRead::Columns(verbs::ReadColumns { read, columns: columns.ids().to_vec(), whole_bytes_max })
                }
                None => AnyRead::Whole(read),
            };
            match (sealed.unwrap_or(0), read) {
                (0, AnyRead::Whole(read)) => encoded(&read),
                (0, AnyRead::Columns(read)) => encoded(&read),
                (0, AnyRead::Guests(read)) => encoded(&read),
                (sealed, read) => encoded(&verbs::ReadUnder { sealed, read }),
            }
        }
        ReplicaOp::Search(search) => encoded(&search_sent(fence, &search.0, &search.1)),
        ReplicaOp::ReadRange { table, after, through, partitions_max, bytes_max, seals } => {
            let read = verbs::ReadRange {
                fence: fence.into(),
                table: *table,
                after: (after.token, Blob(after.key.0.clone())),
                through: *through,
                partitions_max: wide(*partitions_max),
                bytes_max: wide(*bytes_max),
            };
            match seals.clone().filter(|seals| !seals.is_empty()) {
                None => encoded(&read),
                Some(seals) => encoded(&verbs::ReadRangeUnder { seals, read }),
            }
        }
    }
}

fn search_sent(fence: Fence, query: &IndexQuery, span: &SearchSpan) -> verbs::SearchIndex {
    let blob = |bytes: &[u8]| Blob(Bytes::copy_from_slice(bytes));
    let sent = |ranges: &[TermRange]| ranges.iter().map(|it| (blob(&it.start), blob(&it.end))).collect();
    let goal = match &query.sought {
        Sought::Terms(ranges) => verbs::Goal::Terms(sent(ranges)),
        Sought::View { ranges, order } => verbs::Goal::Terms(sent(&encoded_ranges::encode(ranges.clone(), *order))),
        Sought::Nearest(vector) => verbs::Goal::Nearest(blob(vector)),
        Sought::Fingerprints(ranges) => verbs::Goal::Fingerprints(sent(ranges)),
    };
    let sought = match (goal, query.among.as_ref().map(|among| Blob(among.to_bytes().into())), query.now) {
        (verbs::Goal::Terms(ranges), None, None) => verbs::Sought::Terms(ranges),
        (verbs::Goal::Nearest(vector), None, None) => verbs::Sought::Nearest(vector),
        (goal, among, now) => verbs::Sought::Narrowed { goal, among, now },
    };
    verbs::SearchIndex {
        fence: fence.into(),
        table: span.table,
        index: query.index.0,
        sought,
        after: (span.after.token, Blob(span.after.key.0.clone())),
        through: span.through,
        candidates_max: wide(span.count_max),
    }
}

fn search_of(
    verbs::SearchIndex { table, index, sought, after, through, candidates_max, .. }: verbs::SearchIndex,
) -> ReplicaOp {
    let ranges_of =
        |sent: Vec<(Blob, Blob)>| sent.iter().map(|(start, end)| start.0.to_vec()..end.0.to_vec()).collect();
    let (goal, among, now) = match sought {
        verbs::Sought::Terms(ranges) => (verbs::Goal::Terms(ranges), None, None),
        verbs::Sought::Nearest(vector) => (verbs::Goal::Nearest(vector), None, None),
        verbs::Sought::Narrowed { goal, among, now } => (goal, among, now),
    };
    let sought = match goal {
        verbs::Goal::Terms(ranges) => encoded_ranges::decode(ranges_of(ranges)),
        verbs::Goal::Nearest(vector) => Sought::Nearest(vector.0.into()),
        verbs::Goal::Fingerprints(ranges) => Sought::Fingerprints(ranges_of(ranges)),
    };
    let mut query = IndexQuery::new(IndexId(index), sought);
    (query.among, query.now) = (among.map(|among| RowSet::from_bytes(&among.0)), now);
    let (after, count_max) = (DecoratedKey::new(after.0, PartitionKey(after.1.0)), narrow(candidates_max));
    ReplicaOp::Search(Box::new((query, SearchSpan { table, after, through, count_max })))
}

fn wanted_sent(wanted: &Wanted, digests_page: bool) -> verbs::Wanted {
    match wanted {
        Wanted::Data => verbs::Wanted::Data,
        Wanted::Digest => verbs::Wanted::Digest,
        Wanted::Part(named) => verbs::Wanted::Part(named.clone()),
        Wanted::Page(SliceLimit { rows, bytes, is_reverse }) if digests_page => {
            verbs::Wanted::PageDigest { rows_max: wide(*rows), bytes_max: wide(*bytes), is_reverse: *is_reverse }
        }
        Wanted::Page(SliceLimit { rows, bytes, is_reverse }) => {
            verbs::Wanted::Page { rows_max: wide(*rows), bytes_max: wide(*bytes), is_reverse: *is_reverse }
        }
    }
}

fn encoded<V: Verb>(verb: &V) -> Result<Encoded, MessageError> {
    Ok(Encoded { verb: V::CODE, lane: V::LANE, body: encode(verb)? })
}

/// Decodes a peer's request that arrived at `now`, and returns the token that determines its shard. An expired request
/// is not decoded, because nobody waits for it. After an error the peer has already been answered.
pub fn receive(inbound: Inbound, now: Mono) -> Result<(Token, ReplicaRequest), ReplicaError> {
    let (inbound, error) = if inbound.deadline <= now {
        (inbound, ReplicaError::Expired)
    } else {
        match request_of(inbound, now) {
            Ok(request) => return Ok(request),
            Err(unread) => (unread, ReplicaError::Malformed),
        }
    };
    refuse(inbound, error.clone());
    Err(error)
}

/// The request with its token; or the message back if it cannot be read.
fn request_of(inbound: Inbound, now: Mono) -> Result<(Token, ReplicaRequest), Inbound> {
    match inbound.verb {
        verbs::Apply::CODE => match inbound.read::<verbs::Apply>() {
            Ok(verbs::Apply { fence, token, mutation, origin }) => {
                let op = ReplicaOp::Apply { mutation: mutation.0, origin: origin_of(origin, None, now) };
                Ok((token, request::<verbs::Apply>(inbound, fence, op)))
            }
            Err(_) => Err(inbound),
        },
        verbs::ApplyWatched::CODE => {
            match inbound.read().map(|watched: verbs::ApplyWatched| (basis_of(watched.read), watched)) {
                Ok((Some(basis), verbs::ApplyWatched { apply, .. })) => {
                    let verbs::Apply { fence, token, mutation, origin } = apply;
                    let op = ReplicaOp::Apply { mutation: mutation.0, origin: origin_of(origin, Some(basis), now) };
                    Ok((token, request::<verbs::ApplyWatched>(inbound, fence, op)))
                }
                Ok((None, _)) | Err(_) => Err(inbound),
            }
        }
        verbs::KeepGuest::CODE => match inbound.read::<verbs::KeepGuest>() {
            Ok(verbs::KeepGuest { fence, owner, token, mutation }) => {
                let op = ReplicaOp::KeepGuest { owner, mutation: mutation.0 };
                Ok((token, request::<verbs::KeepGuest>(inbound, fence, op)))
            }
            Err(_) => Err(inbound),
        },
        // A read that names no seal counts as knowing none, because its sender may have missed the end of the upgrade.
        verbs::Read::CODE => decoded(inbound, |read| read_of(AnyRead::Whole(read), 0)),
        verbs::ReadColumns::CODE => decoded(inbound, |read| read_of(AnyRead::Columns(read), 0)),
        verbs::ReadGuests::CODE => decoded(inbound, |read| read_of(AnyRead::Guests(read), 0)),
        verbs::ReadUnder::CODE => decoded(inbound, |verbs::ReadUnder { sealed, read }| read_of(read, sealed)),
        verbs::ReadRange::CODE => decoded(inbound, |read| Some(range_read_of(read, Vec::new()))),
        verbs::ReadRangeUnder::CODE => {
            decoded(inbound, |verbs::ReadRangeUnder { seals, read }| Some(range_read_of(read, seals)))
        }
        verbs::SearchIndex::CODE => {
            decoded(inbound, |search: verbs::SearchIndex| Some((search.after.0, search.fence, search_of(search))))
        }
        _ => Err(inbound),
    }
}

fn decoded<V: Verb<Answer = verbs::ReplicaResult>>(
    inbound: Inbound,
    parts_of: impl FnOnce(V) -> Option<(Token, verbs::Fence, ReplicaOp)>,
) -> Result<(Token, ReplicaRequest), Inbound> {
    match inbound.read::<V>().map(parts_of) {
        Ok(Some((token, fence, op))) => Ok((token, request::<V>(inbound, fence, op))),
        Ok(None) | Err(_) => Err(inbound),
    }
}

fn range_read_of(read: verbs::ReadRange, seals: Vec<u64>) -> (Token, verbs::Fence, ReplicaOp) {
    let verbs::ReadRange { fence, table, after: (token, key), through, partitions_max, bytes_max } = read;
    let after = DecoratedKey::new(token, PartitionKey(key.0));
    let (partitions_max, bytes_max) = (narrow(partitions_max), narrow(bytes_max));
    (token, fence, ReplicaOp::ReadRange { table, after, through, partitions_max, bytes_max, seals: Some(seals) })
}

/// Returns None if the slices are out of order.
fn read_of(read: AnyRead, sealed: u32) -> Option<(Token, verbs::Fence, ReplicaOp)> {
    let (as_of, wants_age) = match read {
        AnyRead::Isolated { as_of, wants_age, .. } => (as_of.map(as_of_received), wants_age),
        AnyRead::Whole(_) | AnyRead::Guests(_) | AnyRead::Columns(_) | AnyRead::Parts(_) => (None, false),
    };
    let (read, of_guests, slices, columns) = match read {
        AnyRead::Whole(read) => (read, false, None, None),
        AnyRead::Guests(verbs::ReadGuests { read }) => (read, true, None, None),
        AnyRead::Columns(verbs::ReadColumns { read, columns, whole_bytes_max }) => {
            (read, false, None, Some(Columns::above(columns, narrow(whole_bytes_max))))
        }
        AnyRead::Parts(parts) | AnyRead::Isolated { parts, .. } => {
            let verbs::ReadParts { read, of_guests, slices, cells } = parts;
            let slices = if slices.is_empty() { None } else { Some(slices_of(slices)?) };
            (read, of_guests, slices, cells.map(cells_of))
        }
    };
    let verbs::Read { fence, table, token, key, from, to, answer, now } = read;
    let digests_page = matches!(answer, verbs::Wanted::PageDigest { .. });
    let wanted = match answer {
        verbs::Wanted::Data => Wanted::Data,
        verbs::Wanted::Digest => Wanted::Digest,
        verbs::Wanted::Part(named) => Wanted::Part(named),
        verbs::Wanted::Page { rows_max, bytes_max, is_reverse }
        | verbs::Wanted::PageDigest { rows_max, bytes_max, is_reverse } => {
            Wanted::Page(SliceLimit { rows: narrow(rows_max), bytes: narrow(bytes_max), is_reverse })
        }
    };
    let (key, slice, sealed) = (PartitionKey(key.0), slice_of(from, to), Some(sealed));
    let read = ReplicaRead {
        of_guests,
        table,
        key,
        slice,
        slices,
        wanted,
        digests_page,
        now,
        columns,
        sealed,
        as_of,
        wants_age,
    };
    Some((token, fence, ReplicaOp::Read(read)))
}

fn request<V: Verb<Answer = verbs::ReplicaResult>>(
    inbound: Inbound,
    fence: verbs::Fence,
    op: ReplicaOp,
) -> ReplicaRequest {
    let (from, deadline, back) = (Some(inbound.from), inbound.deadline, inbound.reply);
    // If the outcome is lost or too large, the peer's reply is dropped, which means *unknown*.
    let reply = Reply::new(move |served: Result<Result<Response, ReplicaError>, Lost>| match served {
        Ok(Ok(Response::Applied)) => back.send(Bytes::from_static(APPLIED)),
        Ok(served) => {
            if let Ok(body) = encode_answer::<V::Answer>(&answer_of(served)) {
                back.send(body);
            }
        }
        Err(Lost) => {}
    });
    ReplicaRequest { from, fence: Fence { ring_version: fence.ring_version, since: fence.since }, deadline, op, reply }
}

/// Answers a message that could not become a request. A verb of a later version gets no answer, because the form of its
/// answer is unknown here. The peer then sees a lost request.
fn refuse(inbound: Inbound, error: ReplicaError) {
    match inbound.verb {
        verbs::Apply::CODE => inbound.reply_of::<verbs::Apply>().send(answer_of(Err(error))),
        verbs::ApplyWatched::CODE => inbound.reply_of::<verbs::ApplyWatched>().send(answer_of(Err(error))),
        verbs::KeepGuest::CODE => inbound.reply_of::<verbs::KeepGuest>().send(answer_of(Err(error))),
        verbs::Read::CODE => inbound.reply_of::<verbs::Read>().send(answer_of(Err(error))),
        verbs::ReadColumns::CODE => inbound.reply_of::<verbs::ReadColumns>().send(answer_of(Err(error))),
        verbs::ReadGuests::CODE => inbound.reply_of::<verbs::ReadGuests>().send(answer_of(Err(error))),
        verbs::ReadRange::CODE => inbound.reply_of::<verbs::ReadRange>().send(answer_of(Err(error))),
        verbs::ReadUnder::CODE => inbound.reply_of::<verbs::ReadUnder>().send(answer_of(Err(error))),
        verbs::ReadRangeUnder::CODE => inbound.reply_of::<verbs::ReadRangeUnder>().send(answer_of(Err(error))),
        verbs::SearchIndex::CODE => inbound.reply_of::<verbs::SearchIndex>().send(answer_of(Err(error))),
        _ => drop(inbound),
    }
}

/// Wire form of an outcome.
pub(crate) fn answer_of(served: Result<Response, ReplicaError>) -> verbs::ReplicaResult {
    match served {
        Ok(Response::Applied) => Ok(Served::Applied),
        Ok(Response::Data(partition)) => Ok(Served::Data(blob_of(&partition))),
        Ok(Response::Page(SlicePage { partition, covers })) => {
            let (from, to) = (bound(&covers.from), bound(&covers.to));
            Ok(Served::Page(verbs::SlicePage { partition: blob_of(&partition), from, to }))
        }
        Ok(Response::Digest { digest }) => Ok(Served::Digest { digest: digest.0, seal: 0 }),
        Ok(Response::Range(RangePage { rows, resume, rest })) => {
            let row = |(DecoratedKey { token, key }, partition): (DecoratedKey, Partition)| verbs::RangeRow {
                token,
                key: key.0.into(),
                partition: blob_of(&partition),
            };
            let resume = resume.map(|at| (at.token, at.key.0.into()));
            let page = verbs::RangePage { rows: rows.into_iter().map(row).collect(), resume };
            Ok(if rest.is_some() { Served::RangeUntilWide(page) } else { Served::Range(page) })
        }
        Ok(Response::Candidates(page)) => Ok(Served::Range(candidates_sent(page))),
        Ok(Response::Sealed(sealed)) => Ok(Served::Sealed(sealed)),
        Ok(Response::OtherSeals(digest)) => Ok(Served::OtherSeals(digest)),
        Ok(Response::Aged(age, response)) => answer_of(Ok(*response)).map(|served| match served {
            Served::Data(partition) => Served::Aged(micros(age), verbs::Aged::Data(partition)),
            Served::Page(page) => Served::Aged(micros(age), verbs::Aged::Page(page)),
            Served::Digest { digest, .. } => Served::Aged(micros(age), verbs::Aged::Digest(digest)),
            other => other,
        }),
        Err(error) => Err(refused_of(error)),
    }
}

/// The wire has no form for candidates, so each travels as the key of an empty partition.
fn candidates_sent(CandidatePage { keys, resume, .. }: CandidatePage) -> verbs::RangePage {
    let empty = blob_of(&Partition::default());
    let row = |DecoratedKey { token, key }| verbs::RangeRow { token, key: key.0.into(), partition: empty.clone() };
    verbs::RangePage { rows: keys.into_iter().map(row).collect(), resume: resume.map(|at| (at.token, at.key.0.into())) }
}

fn candidates_of(verbs::RangePage { rows, resume }: verbs::RangePage) -> CandidatePage {
    let key_of = |(token, key): (Token, Blob)| DecoratedKey::new(token, PartitionKey(key.0));
    CandidatePage::new(rows.into_iter().map(|row| key_of((row.token, row.key))).collect(), resume.map(key_of))
}

fn blob_of(partition: &Partition) -> Blob {
    let mut bytes =
        Vec::with_capacity(PARTITION_HEAD_BYTES + partition.rows.encoded().map_or(0, |rows| rows.bytes().len()));
    encode_partition(partition, &mut bytes);
    Blob(bytes.into())
}

fn refused_of(error: ReplicaError) -> Refused {
    match error {
        ReplicaError::StaleRing { have } => Refused::StaleRing { have },
        ReplicaError::Behind => Refused::Behind,
        ReplicaError::StaleSeal => Refused::StaleSeal,
        ReplicaError::UnknownTable { table } => Refused::UnknownTable { table },
        ReplicaError::Overloaded(overload) => {
            let (depth, cap) = overload.counts();
            Refused::Overloaded { path: overload.what.to_string(), depth, cap }
        }
        ReplicaError::Expired => Refused::Expired,
        ReplicaError::Outranked { date } => Refused::Outranked { date },
        ReplicaError::TriedBefore => Refused::TriedBefore,
        ReplicaError::DiskFull { wrote } => Refused::DiskFull { wrote },
        ReplicaError::TooLarge { bytes, max } => Refused::TooLarge { bytes: wide(bytes), max: wide(max) },
        ReplicaError::SiblingCap { siblings, bytes } => {
            Refused::SiblingCap { siblings: wide(siblings), bytes: wide(bytes) }
        }
        ReplicaError::Damaged => Refused::Damaged,
        ReplicaError::IndexBuilding { left_bytes, total_bytes } => Refused::IndexBuilding { left_bytes, total_bytes },
        ReplicaError::InvalidMutation(_) | ReplicaError::Malformed => Refused::InvalidMutation,
        ReplicaError::Misplaced => Refused::Misplaced,
        // A replica never says that there is no way to itself.
        ReplicaError::Unreachable | ReplicaError::Closed => Refused::Closed,
        ReplicaError::Fenced => Refused::Fenced,
    }
}

fn range_of(verbs::RangePage { rows, resume }: verbs::RangePage, rest: Option<ClusteringKey>) -> Option<RangePage> {
    let key_of = |token: Token, key: Blob| DecoratedKey::new(token, PartitionKey(key.0));
    let row = |row: verbs::RangeRow| Some((key_of(row.token, row.key), partition_of(&row.partition.0)?));
    let rows = rows.into_iter().map(row).collect::<Option<Vec<_>>>()?;
    Some(RangePage { rows, resume: resume.map(|(token, key)| key_of(token, key)), rest })
}

/// The outcome in an answer of the peer named `peer`; none for bytes that are no answer: the outcome is *unknown* then.
pub(crate) fn outcome_of(peer: &str, answer: verbs::ReplicaResult) -> Option<Result<Response, ReplicaError>> {
    Some(match answer {
        Ok(Served::Applied) => Ok(Response::Applied),
        Ok(Served::Data(bytes)) => Ok(Response::Data(partition_of(&bytes.0)?)),
        Ok(Served::Page(verbs::SlicePage { partition, from, to })) => {
            Ok(Response::Page(SlicePage { partition: partition_of(&partition.0)?, covers: slice_of(from, to) }))
        }
        Ok(Served::Digest { digest, seal: _ }) => Ok(Response::Digest { digest: Digest(digest) }),
        Ok(Served::Range(page)) => Ok(Response::Range(range_of(page, None)?)),
        Ok(Served::RangeUntilWide(page)) => Ok(Response::Range(range_of(page, Some(ClusteringKey::default()))?)),
        Ok(Served::Sealed(sealed)) => Ok(Response::Sealed(sealed)),
        Ok(Served::OtherSeals(digest)) => Ok(Response::OtherSeals(digest)),
        Ok(Served::Aged(age, aged)) => {
            let served = match aged {
                verbs::Aged::Data(partition) => Served::Data(partition),
                verbs::Aged::Page(page) => Served::Page(page),
                verbs::Aged::Digest(digest) => Served::Digest { digest, seal: 0 },
            };
            outcome_of(peer, Ok(served))?.map(|response| Response::Aged(Duration::from_micros(age), Box::new(response)))
        }
        Err(refused) => Err(error_of(peer, refused)),
    })
}

fn partition_of(bytes: &Bytes) -> Option<Partition> {
    let mut input = Input::outline(bytes).lazily();
    let partition = decode_partition(&mut input).ok()?;
    input.finish().ok()?;
    Some(partition)
}

fn error_of(peer: &str, refused: Refused) -> ReplicaError {
    match refused {
        Refused::StaleRing { have } => ReplicaError::StaleRing { have },
        Refused::Behind => ReplicaError::Behind,
        Refused::StaleSeal => ReplicaError::StaleSeal,
        Refused::UnknownTable { table } => ReplicaError::UnknownTable { table },
        Refused::Overloaded { path, depth, cap } => {
            ReplicaError::Overloaded(Overload::at_peer(peer, &path, depth, cap))
        }
        Refused::Expired => ReplicaError::Expired,
        Refused::Outranked { date } => ReplicaError::Outranked { date },
        Refused::TriedBefore => ReplicaError::TriedBefore,
        Refused::DiskFull { wrote } => ReplicaError::DiskFull { wrote },
        Refused::TooLarge { bytes, max } => ReplicaError::TooLarge { bytes: narrow(bytes), max: narrow(max) },
        Refused::SiblingCap { siblings, bytes } => {
            ReplicaError::SiblingCap { siblings: narrow(siblings), bytes: narrow(bytes) }
        }
        Refused::Damaged => ReplicaError::Damaged,
        Refused::IndexBuilding { left_bytes, total_bytes } => ReplicaError::IndexBuilding { left_bytes, total_bytes },
        Refused::InvalidMutation => ReplicaError::Malformed,
        Refused::Misplaced => ReplicaError::Misplaced,
        Refused::Closed => ReplicaError::Closed,
        Refused::Fenced => ReplicaError::Fenced,
    }
}

/// The refusal of a request that did not come through, if it is certain that the peer did nothing; else none.
fn not_begun(error: TransportError) -> Option<ReplicaError> {
    if !error.nothing_was_done() {
        return None;
    }
    Some(match error {
        TransportError::Overloaded(overload) => ReplicaError::Overloaded(overload),
        TransportError::Expired => ReplicaError::Expired,
        TransportError::TooLarge { bytes, max } => ReplicaError::TooLarge { bytes, max },
        // No connection, a peer of another version, or whatever else leaves it unasked.
        _ => ReplicaError::Unreachable,
    })
}

fn wide(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

fn narrow(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

impl From<Fence> for verbs::Fence {
    fn from(Fence { ring_version, since }: Fence) -> Self {
        verbs::Fence { ring_version, since }
    }
}

pub(crate) fn origin_sent(origin: Origin, now: Mono) -> verbs::Origin {
    match origin {
        Origin::Client { began, basis: _ } => {
            let age = |began| micros(now.since(began));
            verbs::Origin::Client { contextless: false, age_us: began.map(age) }
        }
        Origin::Hint => verbs::Origin::Hint,
        Origin::Repair(SealVersion(0)) => verbs::Origin::Repair,
        Origin::Repair(version) => verbs::Origin::RepairUnder(version),
        Origin::Comparison(version) => verbs::Origin::Comparison(version),
        Origin::Stream => verbs::Origin::Stream,
    }
}

pub(crate) fn basis_sent(basis: Basis) -> Option<verbs::VersionKey> {
    let Basis::Version(read) = basis else { return None };
    let (date, mid) = read.parts();
    Some(verbs::VersionKey { date, mid })
}

/// The version that the client had read; None if that is not a valid one.
pub(crate) fn basis_of(read: Option<verbs::VersionKey>) -> Option<Basis> {
    let Some(verbs::VersionKey { date, mid }) = read else { return Some(Basis::Nothing) };
    Key::from_parts(date, mid).ok().map(Basis::Version)
}

/// The time that the request was in transit is not known, so its write seems to have begun later than it did. Data that
/// arrived meanwhile may cause a needless refusal, but no older data is overlooked.
pub(crate) fn origin_of(origin: verbs::Origin, basis: Option<Basis>, now: Mono) -> Origin {
    match origin {
        verbs::Origin::Client { contextless: _, age_us } => {
            let began = |age| Mono(now.since(Mono(Duration::from_micros(age))));
            Origin::Client { began: age_us.map(began), basis }
        }
        verbs::Origin::Hint => Origin::Hint,
        verbs::Origin::Repair => Origin::Repair(SealVersion(0)),
        verbs::Origin::RepairUnder(version) => Origin::Repair(version),
        verbs::Origin::Comparison(version) => Origin::Comparison(version),
        verbs::Origin::Stream => Origin::Stream,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_actor::Reply;
    use kula_index::Order;
    use kula_lattice::{Cell, CellId, CellRange, NamedCells, Slice, Slices};
    use kula_types::{Actor, ColumnId, Dot, Key, Mono, NodeId, TableId, Timestamp};
    use std::{fmt::Debug, ops::Bound, sync::mpsc};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    #[test]
    fn the_constant_is_the_encoded_acknowledgement() {
        assert_eq!(encode_answer(&answer_of(Ok(Response::Applied))).unwrap(), APPLIED);
    }

    fn partition() -> Partition {
        let key = Key::of(at(5), Dot::new(Actor(1), 0, 2).unwrap());
        let cell = Cell::put(key, None, Bytes::from_static(b"value"));
        Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(9)), cell)
    }

    fn inbound(encoded: Encoded, reply: Reply<Bytes>) -> Inbound {
        let Encoded { verb, body, .. } = encoded;
        let (from, deadline) = (NodeId("00000000-0000-0000-0000-000000000002".parse().unwrap()), Mono::from_millis(7));
        Inbound { from, verb, body, deadline, trace: 0, reply }
    }

    fn shown(value: &impl Debug) -> String {
        format!("{value:?}")
    }

    fn of_view(order: Order) -> Sought {
        Sought::View { ranges: vec![vec![0xfe, 1]..vec![0xfe, 2], vec![0xfe, 3]..vec![0xff]], order }
    }

    fn search(sought: Sought) -> ReplicaOp {
        search_among(sought, None)
    }

    fn search_among(sought: Sought, among: Option<RowSet>) -> ReplicaOp {
        let after = DecoratedKey::before(Token(-5));
        let span = SearchSpan { table: TableId([3; 16]), after, through: Token::MAX, count_max: 9 };
        let mut query = IndexQuery::new(IndexId(5), sought).among(among);
        query.now = query.among.is_some().then(|| at(4));
        ReplicaOp::Search(Box::new((query, span)))
    }

    #[test]
    fn a_search_and_its_candidates_have_the_bytes_of_earlier_releases() {
        let (sender, answers) = mpsc::channel();
        let reply = Reply::new(move |answer| sender.send(answer).unwrap());
        let request =
            ReplicaRequest::new(Fence::of(1), Mono::from_millis(7), search(of_view(Order::Descending)), reply);
        let sent = outbound(request, Token(-5), "n2".into(), Mono::default()).unwrap();
        let blob = |bytes| Blob(Bytes::from_static(bytes));
        let swapped = vec![(blob(&[0xfe, 2]), blob(&[0xfe, 1])), (blob(&[0xff]), blob(&[0xfe, 3]))];
        assert_eq!(kula_wire::decode::<verbs::SearchIndex>(&sent.body).unwrap().sought, verbs::Sought::Terms(swapped));

        let key = DecoratedKey::new(Token(1), PartitionKey::copy_from(b"term"));
        let page = CandidatePage::new(vec![key.clone()], Some(key.clone()));
        let partitions = RangePage { rows: vec![(key.clone(), Partition::default())], resume: Some(key), rest: None };
        let answer = answer_of(Ok(Response::Range(partitions)));
        assert_eq!(answer_of(Ok(Response::Candidates(page.clone()))), answer);
        sent.reply.unwrap().send(Ok(encode(&answer).unwrap()));
        assert!(matches!(answers.recv().unwrap(), Ok(Ok(Response::Candidates(arrived))) if arrived == page));
    }

    #[test]
    fn a_request_arrives_as_it_was_sent() {
        [0, 5].into_iter().for_each(send_each_request);
    }

    fn send_each_request(sealed: u32) {
        let (table, key) = (TableId([3; 16]), PartitionKey::copy_from(b"key"));
        let slice = Slice {
            from: Bound::Excluded(ClusteringKey::copy_from(b"a")),
            to: Bound::Included(ClusteringKey::copy_from(b"b")),
        };
        let read = |slice, wanted| ReplicaOp::Read(ReplicaRead::new(table, key.clone(), slice, wanted, at(4)));
        let rows = [b"a", b"b"].map(|row| Slice::row(ClusteringKey::copy_from(row)));
        let ranges =
            vec![CellRange::cell(CellId::element(ColumnId(9), "path".into())), CellRange::column(ColumnId(10))];
        let element = Columns::from(NamedCells { since: Some(at(3)), ..NamedCells::new(ranges) });
        let owner = NodeId("00000000-0000-0000-0000-000000000003".parse().unwrap());
        let apply = |origin| ReplicaOp::Apply { mutation: Bytes::from_static(b"mutation"), origin };
        let digest = || ReplicaRead::new(table, key.clone(), Slice::all(), Wanted::Digest, at(4));
        let ops = [
            apply(Origin::Client { began: Some(Mono::from_millis(70)), basis: None }),
            apply(Origin::Client { began: None, basis: None }),
            apply(Origin::Client { began: None, basis: Some(Basis::Nothing) }),
            apply(Origin::Client { began: None, basis: Some(Basis::Version(Key::delete_at(at(5)))) }),
            apply(Origin::Hint),
            apply(Origin::Repair(SealVersion(0))),
            apply(Origin::Repair(SealVersion(3))),
            apply(Origin::Comparison(SealVersion(4))),
            apply(Origin::Stream),
            read(Slice::all(), Wanted::Data),
            read(slice.clone(), Wanted::Page(SliceLimit { rows: 5, bytes: 6, is_reverse: true })),
            read(slice, Wanted::Digest),
            ReplicaOp::Read(ReplicaRead { wanted: Wanted::Page(SliceLimit::NONE), digests_page: true, ..digest() }),
            read(Slice::all(), Wanted::Part(vec![Dot::new(Actor(1), 0, 2).unwrap()])),
            ReplicaOp::KeepGuest { owner, mutation: Bytes::from_static(b"mutation") },
            ReplicaOp::Read(ReplicaRead { of_guests: true, ..digest() }),
            ReplicaOp::Read(ReplicaRead { columns: Some(Columns::above(vec![ColumnId(9)], 7)), ..digest() }),
            ReplicaOp::Read(ReplicaRead { columns: Some(element.clone()), ..digest() }),
            ReplicaOp::Read(ReplicaRead { slices: Slices::new(rows.to_vec()), columns: Some(element), ..digest() }),
            ReplicaOp::Read(ReplicaRead { slices: Slices::new(rows.to_vec()), of_guests: true, ..digest() }),
            search(Sought::Terms(vec![vec![1]..vec![2], vec![0xff]..vec![0xff, 0]])),
            search(of_view(Order::Ascending)),
            search(of_view(Order::Descending)),
            search(Sought::Nearest(vec![0xfe; 4])),
            search(Sought::Fingerprints(vec![vec![1]..vec![2]])),
            search_among(Sought::Terms(vec![vec![1]..vec![2]]), Some(RowSet::from_iter([1, 2]))),
            search_among(Sought::Nearest(vec![0xfe; 4]), Some(RowSet::from_iter([]))),
            ReplicaOp::ReadRange {
                table,
                after: DecoratedKey::new(Token(-5), key.clone()),
                through: Token::MAX,
                partitions_max: 9,
                bytes_max: 10,
                seals: Some((0..sealed.into()).collect()),
            },
        ];
        for mut op in ops {
            if let ReplicaOp::Read(read) = &mut op {
                read.sealed = Some(sealed);
            }
            let (fence, token) = (Fence { ring_version: 6, since: 1 }, Token(-5));
            let now = Mono::from_millis(100);
            let frame = inbound(encode_op(fence, token, &op, now).unwrap(), Reply::ignored());
            let is_part = |it: &Columns| !it.are_whole_columns();
            let reads_parts =
                matches!(&op, ReplicaOp::Read(it) if it.slices.is_some() || it.columns.iter().any(is_part));
            assert!(sealed > 0 || reads_parts || frame.verb < verbs::ReadUnder::CODE, "earlier releases know the verb");
            let (named, request) = request_of(frame, now).unwrap();
            assert_eq!((named, request.fence, shown(&request.op)), (token, fence, shown(&op)));
            assert!(request.from.is_some() && request.deadline == Mono::from_millis(7));
        }
    }

    #[test]
    fn a_read_of_slices_that_are_out_of_order_is_no_request() {
        let row = |name: &'static [u8]| Bound::Included(Blob(Bytes::from_static(name)));
        for (names, is_request) in [([b"a", b"b"], true), ([b"b", b"a"], false), ([b"a", b"a"], false)] {
            let read = verbs::Read {
                fence: verbs::Fence { ring_version: 1, since: 1 },
                table: TableId([3; 16]),
                token: Token(1),
                key: Blob(Bytes::from_static(b"key")),
                from: Bound::Unbounded,
                to: Bound::Unbounded,
                answer: verbs::Wanted::Data,
                now: at(1),
            };
            let slices = names.map(|name| (row(name), row(name))).to_vec();
            let read = AnyRead::Parts(verbs::ReadParts { read, of_guests: false, slices, cells: None });
            assert_eq!(read_of(read, 0).is_some(), is_request);
        }
    }

    #[test]
    fn an_answer_arrives_as_it_was_given_and_a_refusal_names_its_node() {
        let overloaded = |path: &str| ReplicaError::Overloaded(Overload::count(&path.into(), 1, 2));
        let given = [
            Ok(Response::Applied),
            Ok(Response::Data(partition())),
            Ok(Response::Page(SlicePage {
                partition: partition(),
                covers: Slice::row(ClusteringKey::copy_from(b"a")),
            })),
            Ok(Response::Digest { digest: Digest(11) }),
            Ok(Response::Range(RangePage {
                rest: Some(ClusteringKey::default()),
                rows: vec![(DecoratedKey::new(Token(-5), PartitionKey::copy_from(b"key")), partition())],
                resume: Some(DecoratedKey::before(Token(7))),
            })),
            Ok(Response::Range(RangePage::default())),
            Ok(Response::Aged(Duration::from_micros(7), Box::new(Response::Digest { digest: Digest(5) }))),
            Ok(Response::Aged(Duration::from_secs(9), Box::new(Response::Data(Partition::default())))),
            Ok(Response::Sealed(kula_types::Horizon { epoch: 3, date: at(4) })),
            Ok(Response::OtherSeals(5)),
            Err(ReplicaError::StaleRing { have: 4 }),
            Err(ReplicaError::Behind),
            Err(ReplicaError::UnknownTable { table: TableId([3; 16]) }),
            Err(overloaded("replica/0")),
            Err(ReplicaError::Expired),
            Err(ReplicaError::Outranked { date: at(61) }),
            Err(ReplicaError::DiskFull { wrote: true }),
            Err(ReplicaError::TooLarge { bytes: 2, max: 1 }),
            Err(ReplicaError::SiblingCap { siblings: 64, bytes: 65 }),
            Err(ReplicaError::Damaged),
            Err(ReplicaError::Malformed),
            Err(ReplicaError::Misplaced),
            Err(ReplicaError::Closed),
            Err(ReplicaError::Fenced),
        ];
        for answer in given {
            let expected = match &answer {
                Err(ReplicaError::Overloaded { .. }) => shown(&Err::<Response, _>(overloaded("n2:replica/0"))),
                answer => shown(answer),
            };
            let unapplied = answer.as_ref().err().map(ReplicaError::refused_before_applying);
            let arrived = outcome_of("n2", answer_of(answer)).unwrap();
            assert_eq!(shown(&arrived), expected);
            // A client is told the same about its write, whether the refusal came from here or from a peer.
            assert_eq!(arrived.err().as_ref().map(ReplicaError::refused_before_applying), unapplied);
        }
        assert!(outcome_of("n2", Ok(Served::Data(Blob(Bytes::from_static(b"no partition"))))).is_none());
    }

    /// The answer to a peer whose message is no request for a shard; None if its reply is dropped.
    fn refusal(verb: u16, now: Mono) -> Option<verbs::ReplicaResult> {
        let (sender, answers) = mpsc::channel();
        let reply = Reply::new(move |answer| sender.send(answer).unwrap());
        let garbage = Encoded { verb, lane: Lane::Request, body: Bytes::from_static(&[7; 20]) };
        receive(inbound(garbage, reply), now).unwrap_err();
        let body: Bytes = answers.recv().unwrap().ok()?;
        Some(kula_wire::decode(&body).unwrap())
    }

    #[test]
    fn a_message_that_cannot_be_read_is_refused_and_one_of_a_later_version_is_lost() {
        let guests = [verbs::KeepGuest::CODE, verbs::ReadGuests::CODE];
        for verb in [verbs::Apply::CODE, verbs::Read::CODE, verbs::ReadRange::CODE].into_iter().chain(guests) {
            assert_eq!(refusal(verb, Mono::default()), Some(Err(Refused::InvalidMutation)));
            // A message is not read after its deadline.
            assert_eq!(refusal(verb, Mono::from_millis(7)), Some(Err(Refused::Expired)));
        }
        assert_eq!(refusal(0x05FF, Mono::default()), None);
    }

    #[test]
    fn only_what_was_certainly_not_begun_is_a_refusal() {
        assert!(matches!(not_begun(TransportError::NotConnected), Some(ReplicaError::Unreachable)));
        assert!(matches!(not_begun(TransportError::UnknownVerb { verb: 1 }), Some(ReplicaError::Unreachable)));
        assert!(matches!(not_begun(TransportError::Expired), Some(ReplicaError::Expired)));
        for unknown in [TransportError::Lost, TransportError::TimedOut, TransportError::Malformed] {
            assert!(not_begun(unknown).is_none());
        }
    }
}

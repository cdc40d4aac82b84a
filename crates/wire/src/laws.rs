//! The laws of frames and messages: round trips, any bytes, any split, any flipped byte, golden bytes.

use crate::{
    Blob, Frame, FrameDecoder, FrameError, Kind, Lane, MessageError, Service, Verb, decode, encode, limits,
    verbs::{
        catalog::{ChangesPlace, PullChanges, PulledChanges, SchemaStatus},
        gossip::{About, Ack, Delta, Digest, IndirectProbe, Probe, Push, StateEntry, Suspicion, Syn},
        link::{Fault, Hello, Introduction, Ping, Refusal, Welcome},
        replica::{
            Apply, ApplyWatched, Fence, Forward, Forwarded, Goal, KeepGuest, Origin, RangePage, RangeRow, Read,
            ReadGuests, ReadRange, Refused, ReplicaResult, SearchIndex, Served, SlicePage, Sought, VersionKey, Wanted,
        },
        ring::{Accept, Accepted, Ballot, Learn, Prepare, Prepared, PullRing, PulledRing, Rejection, Vote},
        status::{self, AskView, Health, HintsFor, NodeView, PeerObservation, RefusedPeer, SlowestMailbox},
        streaming::{
            ArrivedRun, CellStart, Cursor, Fetch, FetchFromPart, FetchWithin, Fetched, FetchedRow, PartStart, Progress,
        },
        tasks::{
            AskSnapshots, AskTasks, NodeSnapshots, NodeTasks, RemoveSnapshot, Removed, SnapshotReport, StartTask,
            Steer, SteerTask, Steered, TASKS_MAX, TaskId, TaskKind, TaskOrder, TaskReport, TaskState, TooManyTasks,
            WholeSnapshot,
        },
    },
};
use bytes::{Bytes, BytesMut};
use kula_types::{Actor, ClusterId, DirectoryAge, Dot, Life, NodeId, TableId, Timestamp, Token};
use proptest::prelude::*;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt::Debug, fmt::Write as _, ops::Bound};
use tokio_util::codec::Decoder as _;

fn frames() -> impl Strategy<Value = Frame> {
    let kind =
        prop_oneof![Just(Kind::Request), Just(Kind::Response), Just(Kind::OneWay), Just(Kind::Fault), Just(Kind::Part)];
    let lane = prop_oneof![Just(Lane::Urgent), Just(Lane::Request), Just(Lane::Bulk)];
    let body = prop::collection::vec(any::<u8>(), 0..300);
    let parts = (kind, lane, any::<u16>(), any::<u64>(), any::<u32>(), any::<u64>(), body);
    parts.prop_map(|(kind, lane, verb, request, deadline_ms, trace, body)| Frame {
        kind,
        lane,
        verb,
        request,
        deadline_ms,
        trace,
        body: body.into(),
    })
}

const CLOCK: Timestamp = Timestamp::MAX;

fn bytes_of(frames: &[Frame]) -> BytesMut {
    let mut bytes = BytesMut::new();
    frames.iter().for_each(|frame| frame.write(CLOCK, &mut bytes));
    bytes
}

/// All frames of a stream that comes in pieces.
fn read(decoder: &mut FrameDecoder, pieces: &[&[u8]]) -> Result<Vec<Frame>, FrameError> {
    let (mut input, mut frames) = (BytesMut::new(), Vec::new());
    for piece in pieces {
        input.extend_from_slice(piece);
        while let Some((frame, clock)) = decoder.decode(&mut input)? {
            assert_eq!(clock, CLOCK);
            frames.push(frame);
        }
    }
    Ok(frames)
}

fn trusting() -> FrameDecoder {
    FrameDecoder::new(limits::FRAME_BYTES_MAX)
}

proptest! {
    #[test]
    fn any_split_of_a_stream_gives_the_same_frames(sent in prop::collection::vec(frames(), 0..5), cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..6)) {
        let bytes = bytes_of(&sent);
        let mut at: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).collect();
        at.extend([0, bytes.len()]);
        at.sort_unstable();
        let pieces: Vec<&[u8]> = at.windows(2).map(|pair| &bytes[pair[0]..pair[1]]).collect();
        prop_assert_eq!(read(&mut trusting(), &pieces).unwrap(), sent);
    }

    // Promise: P19, R42
    #[test]
    fn any_flipped_byte_is_refused(frame in frames(), at in any::<prop::sample::Index>(), flip in 1..=255u8) {
        let mut bytes = bytes_of(std::slice::from_ref(&frame));
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        // A changed length may want more bytes: give it some.
        let more = vec![0; 400];
        let read = read(&mut trusting(), &[&bytes, &more]);
        prop_assert!(read.as_ref().map_or(true, Vec::is_empty), "{:?}", read);
    }

    // Promise: P19
    #[test]
    fn any_bytes_never_panic_nor_grow_a_strangers_buffer(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut input = BytesMut::from(&bytes[..]);
        let mut decoder = FrameDecoder::new(limits::HANDSHAKE_FRAME_BYTES_MAX);
        while let Ok(Some(_)) = decoder.decode(&mut input) {}
        prop_assert!(input.capacity() <= bytes.len() + 2 * limits::HANDSHAKE_FRAME_BYTES_MAX);
    }

    // Promise: P19
    #[test]
    fn any_body_never_panics(body in prop::collection::vec(any::<u8>(), 0..120)) {
        drop(decode::<Hello>(&body));
        drop(decode::<Result<Welcome, Refusal>>(&body));
        drop(decode::<Fault>(&body));
        drop(decode::<Apply>(&body));
        drop(decode::<ApplyWatched>(&body));
        drop(decode::<Forward>(&body));
        drop(decode::<Forwarded>(&body));
        drop(decode::<Read>(&body));
        drop(decode::<ReadGuests>(&body));
        drop(decode::<crate::verbs::replica::ReadColumns>(&body));
        drop(decode::<crate::verbs::replica::ReadUnder>(&body));
        drop(decode::<crate::verbs::replica::ReadRangeUnder>(&body));
        drop(decode::<KeepGuest>(&body));
        drop(decode::<ReadRange>(&body));
drop(decode::<SearchIndex>(&body));
        drop(decode::<ReplicaResult>(&body));
        drop(decode::<Syn>(&body));
        drop(decode::<Ack>(&body));
        drop(decode::<Push>(&body));
        drop(decode::<IndirectProbe>(&body));
        drop(decode::<AskView>(&body));
        drop(decode::<Prepare>(&body));
        drop(decode::<Prepared>(&body));
        drop(decode::<Accept>(&body));
        drop(decode::<Accepted>(&body));
        drop(decode::<PulledRing>(&body));
        drop(decode::<PulledChanges>(&body));
        drop(decode::<NodeView>(&body));
        drop(decode::<StartTask>(&body));
        drop(decode::<SteerTask>(&body));
        drop(decode::<NodeTasks>(&body));
        drop(decode::<NodeSnapshots>(&body));
        drop(decode::<Removed>(&body));
        drop(decode::<Fetch>(&body));
        drop(decode::<FetchWithin>(&body));
        drop(decode::<FetchFromPart>(&body));
        drop(decode::<Fetched>(&body));
        drop(decode::<Progress>(&body));
    }

    #[test]
    fn a_mutation_comes_back_whole(mutation in prop::collection::vec(any::<u8>(), 0..5_000), token: i64, version: u64) {
        let origin = Origin::Client { contextless: token > 0, age_us: (token > 7).then_some(token.unsigned_abs()) };
        let fence = Fence { ring_version: version, since: 3 };
        let apply = Apply { fence, token: Token(token), mutation: Bytes::from(mutation).into(), origin };
        prop_assert_eq!(decode::<Apply>(&encode(&apply).unwrap()).unwrap(), apply);
    }
}

// Promise: P19
#[test]
fn a_length_past_the_bound_is_refused_before_its_bytes() {
    let stranger = read(&mut FrameDecoder::new(limits::HANDSHAKE_FRAME_BYTES_MAX), &[&5_000u32.to_le_bytes()]);
    assert!(matches!(stranger, Err(FrameError::TooLong { max: limits::HANDSHAKE_FRAME_BYTES_MAX })));
    let peer = read(&mut trusting(), &[&u32::MAX.to_le_bytes()]);
    assert!(matches!(peer, Err(FrameError::TooLong { max: limits::FRAME_BYTES_MAX })));
}

#[test]
fn a_length_alone_reserves_nothing() {
    let mut decoder = trusting();
    let mut input = BytesMut::from(&u32::try_from(limits::FRAME_BYTES_MAX).unwrap().to_le_bytes()[..]);
    for _ in 0..2 {
        assert!(decoder.decode(&mut input).unwrap().is_none());
        assert!(input.capacity() < 1_000, "{} bytes reserved", input.capacity());
        input.extend_from_slice(&[0; 100]);
    }
}

#[test]
fn a_time_that_is_none_is_refused() {
    let none = encode(&i64::MIN).unwrap();
    assert_eq!(decode::<Timestamp>(&none), Err(MessageError::Malformed));
    assert_eq!(decode::<Timestamp>(&encode(&-5i64).unwrap()).unwrap(), Timestamp::from_micros(-5).unwrap());
}

// Promise: P19
#[test]
fn a_body_that_claims_a_terabyte_or_goes_on_is_refused() {
    // bincode's mark for a 64-bit length, and a terabyte.
    let claim = [253, 0, 0, 0, 0, 0, 1, 0, 0, 0];
    assert_eq!(decode::<String>(&claim), Err(MessageError::Malformed));
    assert_eq!(decode::<Blob>(&claim), Err(MessageError::Malformed));
    assert_eq!(decode::<u8>(&[7, 7]), Err(MessageError::Trailing { extra: 1 }));
    let long = Blob(vec![0; limits::BODY_BYTES_MAX].into());
    assert!(matches!(encode(&long), Err(MessageError::TooLarge { .. })));
}

#[test]
fn a_verbs_code_names_its_service() {
    assert_eq!(
        (Hello::SERVICE, Ping::SERVICE, Apply::SERVICE, Read::SERVICE),
        (Service::Link, Service::Link, Service::Replica, Service::Replica)
    );
    assert_eq!(Service::of(Service::added_code(0x80, 3)), Some(Service::Added(0x80)));
}

pub(crate) fn golden<M: Serialize + DeserializeOwned + PartialEq + Debug>(out: &mut String, name: &str, message: &M) {
    let body = encode(message).unwrap();
    assert_eq!(decode::<M>(&body).unwrap(), *message);
    let hex: String = body.iter().map(|byte| format!("{byte:02x}")).collect();
    writeln!(out, "{name} {hex}").unwrap();
}

#[test]
fn the_bytes_that_ask_for_the_digest_of_a_page() {
    let mut out = String::new();
    golden(&mut out, "wanted", &Wanted::PageDigest { rows_max: 5, bytes_max: 6, is_reverse: true });
    assert_eq!(out, "wanted 04050601\n");
}

#[test]
fn the_bytes_of_reads_of_parts() {
    use crate::verbs::{
        paxos::Step,
        replica::{AnyRead, NamedCells, ReadParts, ReadUnder},
    };
    let (fence, table, key) = (Fence { ring_version: 6, since: 1 }, TableId([9; 16]), Blob(Bytes::from_static(b"k")));
    let (mut out, now, column) = (String::new(), Timestamp::from_micros(8).unwrap(), kula_types::ColumnId(7));
    let (from, to) = (Bound::Unbounded, Bound::Unbounded);
    let ranges = vec![(column, key.clone(), Some(key.clone())), (column, Blob(Bytes::new()), None)];
    let cells = NamedCells { ranges, whole_bytes_max: 3, other_cells_max: 4, since: Some(now) };
    let slices = vec![(Bound::Included(key.clone()), Bound::Excluded(key.clone()))];
    let read = Read { fence, table, token: Token(7), key, from, to, answer: Wanted::Digest, now };
    let read = AnyRead::Parts(ReadParts { read, of_guests: false, slices, cells: Some(cells.clone()) });
    golden(&mut out, "read_under", &ReadUnder { sealed: 5, read });
    golden(&mut out, "peek_cells", &Step::PeekCells(Vec::new(), cells.clone()));
    golden(&mut out, "prepare_cells", &Step::PrepareCells(Vec::new(), cells));
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("reads_of_parts", out);
    });
}

#[test]
fn the_bytes_of_isolated_reads() {
    use crate::verbs::replica::{Aged, AnyRead, AsOf, ReadParts, ReadUnder};
    let (fence, table, key) = (Fence { ring_version: 6, since: 1 }, TableId([9; 16]), Blob(Bytes::from_static(b"k")));
    let (mut out, now, from, to) =
        (String::new(), Timestamp::from_micros(8).unwrap(), Bound::Unbounded, Bound::Unbounded);
    let read = Read { fence, table, token: Token(7), key: key.clone(), from, to, answer: Wanted::Digest, now };
    let parts = ReadParts { read, of_guests: false, slices: Vec::new(), cells: None };
    for as_of in [None, Some(AsOf::SnapshotIfCut(2)), Some(AsOf::NewSnapshot(3)), Some(AsOf::Snapshot(4))] {
        let read = AnyRead::Isolated { parts: parts.clone(), as_of, wants_age: as_of.is_none() };
        golden(&mut out, "read_under", &ReadUnder { sealed: 5, read });
    }
    for aged in [Aged::Data(key), Aged::Digest(4)] {
        golden::<ReplicaResult>(&mut out, "served", &Ok(Served::Aged(9, aged)));
    }
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("isolated_reads", out);
    });
}

#[test]
fn the_bytes_of_reads_under_a_seal() {
    use crate::verbs::replica::{AnyRead, ReadColumns, ReadRangeUnder, ReadUnder};
    let (fence, table, key) = (Fence { ring_version: 6, since: 1 }, TableId([9; 16]), Blob(Bytes::from_static(b"k")));
    let (mut out, now, after) = (String::new(), Timestamp::from_micros(8).unwrap(), (Token(7), key.clone()));
    let (from, to) = (Bound::Unbounded, Bound::Unbounded);
    let read = Read { fence, table, token: Token(7), key, from, to, answer: Wanted::Digest, now };
    let columns = ReadColumns { read: read.clone(), columns: vec![kula_types::ColumnId(7)], whole_bytes_max: 3 };
    for read in [AnyRead::Whole(read.clone()), AnyRead::Columns(columns), AnyRead::Guests(ReadGuests { read })] {
        golden(&mut out, "read_under", &ReadUnder { sealed: 5, read });
    }
    let read = ReadRange { fence, table, after, through: Token(8), partitions_max: 9, bytes_max: 10 };
    golden(&mut out, "read_range_under", &ReadRangeUnder { seals: vec![4, 5], read });
    for served in [Served::Sealed(kula_types::Horizon { epoch: 5, date: now }), Served::OtherSeals(4)] {
        golden::<ReplicaResult>(&mut out, "served", &Ok(served));
    }
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("reads_under_a_seal", out);
    });
}

#[test]
fn the_bytes_of_protocol_version_1() {
    let node = NodeId(uuid::Uuid::from_bytes([1; 16]));
    let cluster = ClusterId(uuid::Uuid::from_bytes([2; 16]));
    let introduction = Introduction {
        cluster: Some(cluster),
        cluster_name: "c".into(),
        node,
        life: Life(3),
        boot: 4,
        name: "n1".into(),
        address: "h:7".into(),
        ring_version: 5,
        directory_age: Some(DirectoryAge { losses_accepted: 1, renewals: 6 }),
    };
    let age = |renewals| DirectoryAge { losses_accepted: 1, renewals };
    let hello = Hello { protocol_min: 1, protocol_max: 2, introduction: introduction.clone() };
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let (fence, table) = (Fence { ring_version: 6, since: 1 }, TableId([9; 16]));
    let mut out = String::new();
    golden(&mut out, "hello", &hello);
    golden::<Result<Welcome, Refusal>>(&mut out, "welcome", &Ok(Welcome { protocol: 1, introduction }));
    let refusals = [
        Refusal::OtherCluster { ours: "a".into(), theirs: "b".into() },
        Refusal::OtherClusterId { name: "a".into(), ours: cluster, theirs: cluster },
        Refusal::SameNodeIdOtherBoot { node, address: "h".into() },
        Refusal::LifeChanged { node },
        Refusal::WentBack { node, claimed: age(6), known: age(7) },
        Refusal::StrangerAtMembersAddress { address: "h".into(), member: "m".into() },
        Refusal::AnotherNode { address: "h".into(), expected: node, found: node },
        Refusal::Yourself,
        Refusal::ProtocolTooOld { ours: 2, theirs: 1 },
        Refusal::ProtocolTooNew { ours: 1, theirs: 2 },
        Refusal::Malformed,
        Refusal::StrangerWithMembersName { member: "m".into() },
    ];
    refusals.into_iter().for_each(|refusal| golden::<Result<Welcome, Refusal>>(&mut out, "refusal", &Err(refusal)));
    golden(&mut out, "ping", &Ping { directory_age: age(7) });
    for fault in [
        Fault::Overloaded { path: "p".into(), depth: 1, cap: 2 },
        Fault::UnknownVerb { verb: 3 },
        Fault::Expired,
        Fault::Lost,
        Fault::NotAMember,
    ] {
        golden(&mut out, "fault", &fault);
    }
    for origin in
        [Origin::Client { contextless: true, age_us: Some(900) }, Origin::Hint, Origin::Repair, Origin::Stream]
    {
        golden(&mut out, "apply", &Apply { fence, token: Token(-7), mutation: blob(b"mu"), origin });
    }
    let version = |mid| Some(VersionKey { date: Timestamp::MAX, mid });
    for read in [None, version(None), version(Some((Actor(1), 2, 3)))] {
        let apply = Apply { fence, token: Token(-7), mutation: blob(b"mu"), origin: Origin::Hint };
        golden(&mut out, "apply_watched", &ApplyWatched { apply, read });
    }
    let now = Timestamp::from_micros(8).unwrap();
    let bounds = [
        (Bound::Unbounded, Wanted::Data),
        (Bound::Included(blob(b"a")), Wanted::Digest),
        (Bound::Excluded(blob(b"b")), Wanted::Data),
        (Bound::Unbounded, Wanted::Part(vec![Dot::new(Actor(9), 0, 10).unwrap()])),
        (Bound::Unbounded, Wanted::Page { rows_max: 5, bytes_max: 6, is_reverse: true }),
    ];
    for (from, answer) in bounds {
        let read = Read { fence, table, token: Token(7), key: blob(b"k"), from, to: Bound::Unbounded, answer, now };
        golden(&mut out, "read", &read);
    }
    let owner = NodeId(uuid::Uuid::from_bytes([1; 16]));
    let (from, to) = (Bound::Unbounded, Bound::Unbounded);
    let read = Read { fence, table, token: Token(7), key: blob(b"k"), from, to, answer: Wanted::Digest, now };
    let columns = vec![kula_types::ColumnId(7), kula_types::ColumnId(u64::MAX)];
    golden(
        &mut out,
        "read_columns",
        &crate::verbs::replica::ReadColumns { read: read.clone(), columns, whole_bytes_max: 16_384 },
    );
    golden(&mut out, "read_guests", &ReadGuests { read });
    golden(&mut out, "keep_guest", &KeepGuest { fence, owner, token: Token(-7), mutation: blob(b"mu") });
    let page = SlicePage { partition: blob(b"pa"), from: Bound::Excluded(blob(b"a")), to: Bound::Unbounded };
    let page = Served::Page(page);
    for served in [Served::Applied, Served::Data(blob(b"pa")), Served::Digest { digest: 11, seal: 12 }, page] {
        golden::<ReplicaResult>(&mut out, "served", &Ok(served));
    }
    let refused = [
        Refused::StaleRing { have: 1 },
        Refused::Behind,
        Refused::UnknownTable { table },
        Refused::Overloaded { path: "p".into(), depth: 1, cap: 2 },
        Refused::Expired,
        Refused::Outranked { date: Timestamp::MAX },
        Refused::DiskFull { wrote: true },
        Refused::TooLarge { bytes: 1, max: 2 },
        Refused::SiblingCap { siblings: 1, bytes: 2 },
        Refused::Damaged,
        Refused::InvalidMutation,
        Refused::Misplaced,
        Refused::Closed,
        Refused::Fenced,
        Refused::TriedBefore,
    ];
    refused.into_iter().for_each(|refused| golden::<ReplicaResult>(&mut out, "refused", &Err(refused)));
    let (after, through) = ((Token(7), blob(b"k")), Token(8));
    golden(&mut out, "read_range", &ReadRange { fence, table, after, through, partitions_max: 9, bytes_max: 10 });
    let rows = vec![RangeRow { token: Token(8), key: blob(b"k"), partition: blob(b"pa") }];
    for resume in [None, Some((Token(8), blob(b"k")))] {
        golden::<ReplicaResult>(&mut out, "served", &Ok(Served::Range(RangePage { rows: rows.clone(), resume })));
    }
    let body = Bytes::from_static(b"body");
    let frame = Frame { kind: Kind::Fault, lane: Lane::Bulk, verb: 0x0102, request: 3, deadline_ms: 4, trace: 5, body };
    let hex: String = bytes_of(&[frame]).iter().map(|byte| format!("{byte:02x}")).collect();
    writeln!(out, "frame {hex}").unwrap();
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1", out);
    });
}

#[test]
fn the_bytes_of_searches_with_fingerprints() {
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let (ranges, among, mut out) = (vec![(blob(b"a"), blob(b"b"))], blob(b"12345678"), String::new());
    for (goal, among, now) in [
        (Goal::Terms(ranges.clone()), None, Some(Timestamp::from_micros(3).unwrap())),
        (Goal::Nearest(blob(b"vect")), Some(among), None),
        (Goal::Fingerprints(ranges), None, None),
    ] {
        golden(&mut out, "sought", &Sought::Narrowed { goal, among, now });
    }
    assert_eq!(
        out,
        "sought 02000101610162000106\nsought 020104766563740108313233343536373800\nsought 020201016101620000\n"
    );
}

#[test]
fn the_bytes_of_searches() {
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let (fence, table, mut out) = (Fence { ring_version: 6, since: 1 }, TableId([9; 16]), String::new());
    for sought in [Sought::Terms(vec![(blob(b"a"), blob(b"b"))]), Sought::Nearest(blob(b"vect"))] {
        let (after, through) = ((Token(7), blob(b"k")), Token(8));
        golden(
            &mut out,
            "search_index",
            &SearchIndex { fence, table, index: 5, sought, after, through, candidates_max: 9 },
        );
    }
    golden::<ReplicaResult>(&mut out, "refused", &Err(Refused::IndexBuilding { left_bytes: 1, total_bytes: 2 }));
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("searches_1", out);
    });
}

#[test]
fn the_bytes_of_gossip() {
    let node = NodeId(uuid::Uuid::from_bytes([1; 16]));
    let introduction = Introduction {
        cluster: None,
        cluster_name: "c".into(),
        node,
        life: Life(3),
        boot: 4,
        name: "n1".into(),
        address: "h:7".into(),
        ring_version: 5,
        directory_age: None,
    };
    let about = About { http_address: "h:8".into(), dc: "d".into(), rack: "r".into(), weight: 6 };
    let suspicion = Suspicion { target: node, generation: 7, incarnation: 8, missed: 9 };
    let sayings = [
        StateEntry::Introduction(introduction),
        StateEntry::About(about),
        StateEntry::Heartbeat(10),
        StateEntry::Incarnation(11),
        StateEntry::Leaving,
        StateEntry::Fact { key: 12, value: Blob(Bytes::from_static(b"fact")) },
        StateEntry::Suspicions(vec![suspicion]),
    ];
    let entries = (1..).zip(sayings).collect();
    let deltas = vec![Delta { node, generation: 13, base: 0, version: 14, entries }];
    let digests = vec![Digest { node, generation: 15, version: 16 }];
    let mut out = String::new();
    golden(&mut out, "syn", &Syn { digests: digests.clone() });
    golden(&mut out, "ack", &Ack { deltas: deltas.clone(), wants: digests });
    golden(&mut out, "push", &Push { deltas });
    golden(&mut out, "probe", &Probe);
    golden(&mut out, "help", &IndirectProbe { target: node });
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_gossip", out);
    });
}

#[test]
fn the_bytes_of_a_summary_of_gossip() {
    use crate::verbs::gossip::Summary;
    assert_eq!(encode(&Summary { hash: 1 << 56 | 7 }).unwrap()[..], [253, 7, 0, 0, 0, 0, 0, 0, 1]);
    assert_eq!((Summary::CODE, Summary::SERVICE), (0x0205, Service::Gossip));
}

fn node_view() -> NodeView {
    let (node, other) = (NodeId(uuid::Uuid::from_bytes([1; 16])), NodeId(uuid::Uuid::from_bytes([2; 16])));
    let healths = [Health::Up, Health::Slow, Health::Suspect, Health::Down];
    NodeView {
        node,
        name: "n1".into(),
        stage: status::Stage::Ready,
        load_bytes: Some(3),
        shards_silent: 4,
        hints: vec![HintsFor { target: other, count: 5, bytes: 6, not_kept: 7 }],
        schema: 8,
        ring_version: 9,
        clock: Timestamp::from_micros(10).unwrap(),
        clock_ahead_ms: -11,
        time_unknown: true,
        lease_lost: true,
        free_bytes: None,
        damaged_sstables: 14,
        slowest: Some(SlowestMailbox { path: "p".into(), p99_us: 12 }),
        stuck: vec!["s".into()],
        cut_off: false,
        sees: healths.map(|health| PeerObservation { node: other, name: "n2".into(), health, since_ms: 13 }).to_vec(),
        refused: vec![RefusedPeer { peer: "n3".into(), why: "w".into() }],
    }
}

#[test]
fn the_bytes_of_a_view() {
    let mut out = String::new();
    golden(&mut out, "ask_view", &AskView);
    golden(
        &mut out,
        "overdue",
        &status::Overdue { members: vec![(NodeId(uuid::Uuid::from_bytes([1; 16])), 1_800_000)] },
    );
    golden(&mut out, "ask_newest", &status::AskNewest { table: kula_types::TableId([7; 16]) });
    golden(&mut out, "newest", &status::Newest { timestamp: kula_types::Timestamp::from_micros(5).ok() });
    for stage in [status::Stage::Starting, status::Stage::Ready, status::Stage::Stopping] {
        golden(&mut out, "node_view", &NodeView { stage, ..node_view() });
    }
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_status", out);
    });
}

#[test]
fn a_view_without_bounds_is_no_view() {
    assert!(node_view().is_sound());
    let sight = node_view().sees[0].clone();
    let crowd = NodeView { sees: vec![sight; status::MEMBERS_MAX + 1], ..node_view() };
    let chatty = NodeView { stuck: vec!["x".repeat(10_000)], ..node_view() };
    let named = NodeView { name: "n".repeat(limits::TEXT_BYTES_MAX + 1), ..node_view() };
    assert!(![crowd, chatty, named].iter().any(NodeView::is_sound));
}

#[test]
fn the_bytes_of_tasks() {
    let id: TaskId = "9f31c2d4".parse().unwrap();
    assert_eq!((id, id.to_string().as_str()), (TaskId(0x9f31_c2d4), "9f31c2d4"));
    for text in ["", "9f31c2d", "9f31c2d40", "+f31c2d4", "9f31c2dg"] {
        assert!(text.parse::<TaskId>().is_err(), "{text}");
    }
    let mut out = String::new();
    let table = Some(TableId([7; 16]));
    let (snapshot, scrub) = (TaskOrder::Snapshot { table: None }, TaskOrder::Scrub { table: None, accept_loss: true });
    for order in [TaskOrder::Compact { table }, TaskOrder::Flush, snapshot, scrub] {
        golden(&mut out, "start", &StartTask { id, order, target: "shop.orders".into() });
    }
    for answer in [Ok(()), Err(TooManyTasks { tasks: 64 })] {
        golden::<Result<(), TooManyTasks>>(&mut out, "started", &answer);
    }
    for steer in [Steer::Pause, Steer::Resume, Steer::Cancel] {
        golden(&mut out, "steer", &SteerTask { id, steer });
    }
    for steered in [Steered::Done, Steered::Unknown, Steered::TooLate] {
        golden(&mut out, "steered", &steered);
    }
    golden(&mut out, "ask_tasks", &AskTasks);
    let report = |state| TaskReport {
        id,
        kind: TaskKind::Compact,
        target: String::new(),
        state,
        age_ms: 1,
        bytes_done: 2,
        bytes_total: 3,
        bytes_s: 4,
        left_s: Some(5),
        cause: Some("c".into()),
    };
    let tasks = NodeTasks { tasks: TaskState::ALL.map(report).to_vec() };
    golden(&mut out, "tasks", &tasks);
    assert!(tasks.is_sound());
    let crowd = NodeTasks { tasks: vec![report(TaskState::Done); TASKS_MAX + 1] };
    let chatty = NodeTasks { tasks: vec![TaskReport { target: "x".repeat(10_000), ..report(TaskState::Done) }] };
    assert!(!crowd.is_sound() && !chatty.is_sound());
    golden(&mut out, "ask_snapshots", &AskSnapshots);
    let whole = |target: String| Some(WholeSnapshot { target, age_ms: 1, bytes: 2 });
    let snapshots = |whole| NodeSnapshots { snapshots: vec![SnapshotReport { id, whole }] };
    for whole in [None, whole("shop.orders".into())] {
        golden(&mut out, "snapshots", &snapshots(whole));
    }
    assert!(snapshots(None).is_sound() && !snapshots(whole("x".repeat(10_000))).is_sound());
    golden(&mut out, "remove_snapshot", &RemoveSnapshot { id });
    for removed in [Removed::Done, Removed::Unknown, Removed::Failed { cause: "c".into() }] {
        golden(&mut out, "removed", &removed);
    }
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_tasks", out);
    });
}

#[test]
fn the_bytes_of_repair() {
    use crate::verbs::{repair::*, replica};
    use kula_types::{Horizon, Seal, SealVersion};
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let horizon = Horizon { epoch: 12, date: CLOCK };
    let seal = Seal { opened: Some(horizon), fenced: Some(horizon), sealed: None, given_up: Some(CLOCK) };
    let scope = Scope { ring_version: 1, table: TableId([2; 16]), truncated: Some(CLOCK), seal };
    let (mut out, after) = (String::new(), Position { token: Token(3), key: blob(b"k") });
    let ranges = vec![Tokens { first: Token(3), last: Token(4) }];
    golden(&mut out, "hash_ranges", &HashRanges { scope, ranges, are_roots: true });
    let hashes = vec![RangeHash { through: Some(Token(3)), hash: Some(5), keys: 6 }];
    golden::<<HashRanges as Verb>::Answer>(&mut out, "range_hashes", &Ok(RangeHashes { hashes }));
    golden(&mut out, "list_keys", &ListKeys { scope, ranges: vec![KeyRange { after: after.clone(), last: Token(4) }] });
    let list = KeyList { keys: vec![KeyHash { key: blob(b"k"), hash: Some(5) }], through: Some(after) };
    golden(&mut out, "key_lists", &KeyLists { lists: vec![list] });
    let rows = RowRange { key: blob(b"k"), from: blob(b"a"), to: Some(blob(b"z")) };
    golden(&mut out, "hash_rows", &HashRows { scope, rows: rows.clone(), chunk_bytes: 7 });
    golden(&mut out, "chunk_hashes", &ChunkHashes { chunks: vec![ChunkHash { to: Some(blob(b"m")), hash: 5 }] });
    golden(&mut out, "fetch_rows", &FetchRows { scope, ranges: vec![rows], skip_parts: 8 });
    let range =
        FetchedRange { parts: vec![blob(b"p")], split: Some(Split { parts: 9, hash: 5 }), rest: Some(blob(b"m")) };
    golden(&mut out, "fetched_ranges", &FetchedRanges { ranges: vec![range] });
    golden(&mut out, "push_rows", &Push { scope, mutations: vec![blob(b"mu")] });
    for refused in [Refused::OtherScope, Refused::Busy, Refused::Unknown, Refused::Storage, Refused::Invalid] {
        golden::<<Push as Verb>::Answer>(&mut out, "refused", &Err(refused));
    }
    golden(&mut out, "versions", &Versions { ring_version: 1, schema: 5 });
    golden(&mut out, "catch_up", &CatchUp { missed_ms_ago: 10 });
    golden(&mut out, "hash_unsealed_ranges", &Unsealed(HashRanges { scope, ranges: Vec::new(), are_roots: true }));
    let verb = HashRanges { scope, ranges: Vec::new(), are_roots: true };
    golden(&mut out, "hash_copied_ranges", &crate::verbs::repair::OfCopy(verb.clone()));
    golden(&mut out, "hash_recent_ranges", &crate::verbs::repair::Recent { since: Some(horizon.date), verb });
    golden(
        &mut out,
        "forget_hashes",
        &crate::verbs::repair::ForgetHashes {
            ranges: vec![crate::verbs::repair::Tokens { first: Token(1), last: Token(2) }],
        },
    );
    for origin in [replica::Origin::RepairUnder(SealVersion(15)), replica::Origin::Comparison(SealVersion(15))] {
        golden(&mut out, "origin", &origin);
    }
    golden(&mut out, "refused", &replica::Refused::StaleSeal);
    golden(&mut out, "incomplete", &status::IncompleteRanges { partitions: vec![11], cause: "c".into() });
    golden(
        &mut out,
        "start",
        &StartTask { id: TaskId(1), order: TaskOrder::Repair { table: None }, target: "t".into() },
    );
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_repair", out);
    });
}

#[test]
fn the_bytes_of_the_ring_and_the_catalogue() {
    let (node, cluster) = (NodeId(uuid::Uuid::from_bytes([1; 16])), ClusterId(uuid::Uuid::from_bytes([2; 16])));
    let (ballot, ring) = (Ballot { round: 3, node }, Blob(Bytes::from_static(b"ring")));
    let mut out = String::new();
    golden(&mut out, "prepare", &Prepare { cluster, version: 4, ballot });
    golden(&mut out, "prepared", &Prepared::Promised { vote: None });
    golden(&mut out, "prepared", &Prepared::Promised { vote: Some(Vote { ballot, ring: ring.clone() }) });
    golden(&mut out, "accept", &Accept { cluster, version: 4, ballot, ring: ring.clone() });
    golden(&mut out, "accepted", &Accepted::Yes);
    golden(&mut out, "prepared", &Prepared::PromisedAfterLoss { vote: None });
    golden(&mut out, "accepted", &Accepted::YesAfterLoss);
    let objections = [
        Rejection::Promised { ballot },
        Rejection::Decided { ring: ring.clone() },
        Rejection::Behind { have: 5 },
        Rejection::Stranger,
        Rejection::NotKept,
    ];
    for objection in objections {
        golden(&mut out, "prepared", &Prepared::No(objection.clone()));
        golden(&mut out, "accepted", &Accepted::No(objection));
    }
    golden(&mut out, "learn", &Learn { ring: ring.clone() });
    golden(&mut out, "pull_ring", &PullRing { have: 6 });
    let not_a_member = PulledRing::NotAMember { cluster, version: 7, members: 8 };
    for pulled in [PulledRing::Nothing, PulledRing::Newer { ring }, not_a_member] {
        golden(&mut out, "pulled_ring", &pulled);
    }
    golden(&mut out, "schema_is", &SchemaStatus { digest: 9, ring_version: 10 });
    let place = ChangesPlace { digest: 1, since: Some(2), offset: 3 };
    golden(&mut out, "schema_changes", &PullChanges { included: vec![2, 4], resume: Some(place) });
    let page = PulledChanges::Page { place, bytes: Blob(Bytes::from_static(b"patch")), is_last: true };
    for pulled in [PulledChanges::Included { digest: 4 }, page] {
        golden(&mut out, "pulled_changes", &pulled);
    }
    let services = [
        Prepare::SERVICE,
        Accept::SERVICE,
        Learn::SERVICE,
        PullRing::SERVICE,
        SchemaStatus::SERVICE,
        PullChanges::SERVICE,
    ];
    assert_eq!(
        services,
        [Service::Ring, Service::Ring, Service::Ring, Service::Ring, Service::Catalog, Service::Catalog]
    );
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_ring_catalog", out);
    });
}

#[test]
fn the_bytes_of_wide_partitions() {
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let next = Cursor { table: TableId([9; 16]), shard: 2, token: Token(-5), key: blob(b"k") };
    let fetch = Fetch { since: 3, keyspace: "kv".into(), first: Token(-9), last: Token(9), after: Some(next.clone()) };
    let page = RangePage { rows: Vec::new(), resume: Some((Token(8), blob(b"k"))) };
    let mut out = String::new();
    let sibling = kula_types::Dot::new(kula_types::Actor(7), 0, 4).ok();
    let cell = Some(CellStart { column: kula_types::ColumnId(6), path: blob(b"e"), sibling });
    let from = Box::new(PartStart { row: Some(blob(b"row")), cell });
    golden(&mut out, "fetch_from_part", &FetchFromPart { fetch: fetch.clone(), from: from.clone() });
    golden(&mut out, "fetched", &Fetched::PageCut { rows: Vec::new(), next: next.clone(), from });
    golden(&mut out, "fetch_within", &FetchWithin { fetch, from: blob(b"row") });
    golden(&mut out, "fetched", &Fetched::PageWithin { rows: Vec::new(), next, from: blob(b"row") });
    golden::<ReplicaResult>(&mut out, "served", &Ok(Served::RangeUntilWide(page)));
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_wide_partitions", out);
    });
}

#[test]
fn the_bytes_of_streaming() {
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let (node, table) = (NodeId(uuid::Uuid::from_bytes([1; 16])), TableId([9; 16]));
    let cursor = Cursor { table, shard: 2, token: Token(-5), key: blob(b"k") };
    let fetch = Fetch { since: 3, keyspace: "kv".into(), first: Token(-9), last: Token(9), after: None };
    let row = FetchedRow { table, token: Token(4), key: blob(b"k"), partition: blob(b"p") };
    let arrived = vec![ArrivedRun { first: 1, count: 2, since: 3 }];
    let cause = "c".to_owned();
    let mut out = String::new();
    golden(&mut out, "fetch", &fetch);
    golden(&mut out, "fetch", &Fetch { after: Some(cursor.clone()), ..fetch });
    for fetched in [Fetched::Page { rows: vec![row], next: Some(cursor) }, Fetched::NotYet, Fetched::Damaged] {
        golden(&mut out, "fetched", &fetched);
    }
    golden(&mut out, "progress", &Progress { ring_version: 4, arrived, bytes: 5, hints: vec![(node, 6)], cause });
    golden(&mut out, "foreground", &crate::verbs::streaming::Foreground { requests: 7, slow: 2 });
    golden(&mut out, "ask_report", &crate::verbs::streaming::AskReport);
    golden(
        &mut out,
        "report",
        &crate::verbs::streaming::Report { progress: Progress::default(), has_lost_votes: true, schema: None },
    );
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_streaming", out);
    });
}

#[test]
fn the_bytes_of_forwarded_writes() {
    let mut out = String::new();
    let owner = NodeId("00000000-0000-0000-0000-000000000002".parse().unwrap());
    let (fence, mutation) = (Fence { ring_version: 6, since: 1 }, Blob(Bytes::from_static(b"mu")));
    let apply = Apply { fence, token: Token(-7), mutation, origin: Origin::Hint };
    for watched in [None, Some(None)] {
        golden(&mut out, "forward", &Forward { write: 9, following: 2, owner, apply: apply.clone(), watched });
    }
    for answer in [Forwarded::Answered(Ok(Served::Applied)), Forwarded::NotSent] {
        golden(&mut out, "forwarded", &answer);
    }
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_forward", out);
    });
}

#[test]
fn the_bytes_of_clients() {
    use crate::verbs::client::{
        Answer, Goodbye, Hello, Login, Operation, Problem, Request, Served, Value, WriteOptions,
    };
    let blob = |bytes: &'static [u8]| Blob(Bytes::from_static(bytes));
    let value = Value { bytes: blob(b"v"), content_type: Some("t".into()) };
    let options = WriteOptions { idempotency_key: Some(blob(b"i")), timestamp_micros: Some(3), ttl_seconds: Some(4) };
    let problem = Problem { status: 429, retry_after_seconds: 1, document: blob(b"{}") };
    let mut out = String::new();
    for login in [None, Some(Login { role: "r".into(), password: blob(b"p") })] {
        golden(&mut out, "hello", &Hello { login });
    }
    for answer in [Ok(kula_types::ClusterId(uuid::Uuid::from_bytes([1; 16]))), Err(problem.clone())] {
        golden(&mut out, "hello_answer", &answer);
    }
    for operation in
        [Operation::Get, Operation::Put(value.clone(), options), Operation::Delete(WriteOptions::default())]
    {
        let (keyspace, table, consistency, context) = ("a".into(), "b".into(), "one".into(), Some("c".into()));
        golden(&mut out, "request", &Request { keyspace, table, key: blob(b"k"), consistency, context, operation });
    }
    let served = Served { values: vec![value], more: 2, context: Some("c".into()), acked_by: "n1".into() };
    for answer in [Answer::Served(served), Answer::Problem(problem), Answer::TooLarge] {
        golden(&mut out, "answer", &answer);
    }
    assert_eq!(
        ([Hello::CODE, Request::CODE, Goodbye::CODE], Request::SERVICE),
        ([0x0e01, 0x0e02, 0x0e03], Service::Client)
    );
    insta::with_settings!({ snapshot_path => "../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_1_client", out);
    });
}

#[test]
fn the_bytes_of_the_restore_of_a_table() {
    use crate::verbs::backup::*;
    fn bytes<T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(message: T) -> Vec<u8> {
        let encoded = encode(&message).unwrap();
        assert_eq!(decode::<T>(&encoded).unwrap(), message);
        encoded.to_vec()
    }
    let (table, at) = (TableId([1; 16]), Timestamp::from_micros(3).unwrap());
    assert_eq!(bytes(AskDropped { name: "a.b".into() }), b"\x03a.b");
    let listed = DroppedTables(vec![DroppedTable { table, snapshot: TaskId(2), at, bytes: Some(4) }]);
    assert_eq!(bytes(listed), [&[1; 17][..], &[2, 6, 1, 4]].concat());
    let segment = Some(SstableSegment { shard: 2, file: [3; 16], number: 4 });
    assert_eq!(bytes(ReadDropped { table, segment }), [&[1; 17][..], &[2], &[3; 16], &[4]].concat());
    assert_eq!(
        [DroppedBytes::NoSnapshot, DroppedBytes::Failed { cause: "x".into() }].map(bytes).concat(),
        [1, 2, 1, b'x']
    );
    let restore = TableRestoreId { source: table, backup: 2, target: table };
    assert_eq!(bytes(AskTableRestore { restore, begins: true }), [&[1; 16][..], &[2], &[1; 17]].concat());
    let states = [
        TableRestoreState::NotBegun { target_has_data: true, target_was_restored: false },
        TableRestoreState::Unfinished,
        TableRestoreState::Done,
    ];
    assert_eq!(states.map(bytes).concat(), [0, 1, 0, 1, 2]);
    assert_eq!([AskDropped::CODE, ReadDropped::CODE, AskTableRestore::CODE], [0x0d04, 0x0d05, 0x0d06]);
    assert_eq!((bytes(KeepDropped { table }), KeepDropped::CODE), (vec![1; 16], 0x0d07));
    assert_eq!((bytes(AskJobReport { task: crate::verbs::tasks::TaskId(2) }), AskJobReport::CODE), (vec![2], 0x0d08));
}

#[test]
fn the_bytes_of_a_question_for_usage() {
    let ask = status::AskUsage { table: Some(kula_types::TableId([1; 16])) };
    assert_eq!((&crate::encode(&ask).unwrap()[..], status::AskUsage::CODE), (&[1; 17][..], 0x070c));
}

#[test]
fn the_bytes_of_questions_for_series_and_clients() {
    let ask = status::AskSeries { step_ms: 10_000, after_ms: 3 };
    assert_eq!((&crate::encode(&ask).unwrap()[..], status::AskSeries::CODE), (&[251, 32, 78, 6][..], 0x070e));
    assert_eq!((crate::encode(&status::AskClients).unwrap().len(), status::AskClients::CODE), (0, 0x070f));
}

#[test]
fn the_bytes_of_the_question_for_sstables() {
    assert_eq!((crate::encode(&status::AskSstables).unwrap().len(), status::AskSstables::CODE), (0, 0x0719));
    assert_eq!((crate::encode(&status::AskLag).unwrap().len(), status::AskLag::CODE), (0, 0x0720));
    let healing = Some(status::Healing { bytes_done: 1, bytes_total: 2, age_ms: 3 });
    assert_eq!((&crate::encode(&healing).unwrap()[..], status::AskHealing::CODE), (&[1, 1, 2, 3][..], 0x0721));
    let lag = crate::verbs::repair::Lag { took_ms: 5, read_bytes: 7, cause: crate::verbs::repair::LagCause::Machine };
    assert_eq!(crate::encode(&Some(lag)).unwrap()[..], [1, 5, 7, 2]);
}

#[test]
fn the_bytes_of_backups() {
    use crate::verbs::backup::{AskBackupState, BackupState, Busy, RestoreState, StartBackupJob};
    let restore = Some(RestoreState { backup: "b".into(), is_done: true });
    let state = BackupState { running: Some(TaskId(7)), guests: Vec::new(), is_new: false, restore };
    assert_eq!(crate::encode(&state).unwrap()[..], [1, 7, 0, 0, 1, 1, b'b', 1]);
    let order = crate::Blob(bytes::Bytes::from_static(b"{}"));
    assert_eq!(crate::encode(&StartBackupJob { order }).unwrap()[..], [2, b'{', b'}']);
    assert_eq!(crate::encode(&Err::<(), _>(Busy(TaskId(7)))).unwrap()[..], [1, 7]);
    assert_eq!((AskBackupState::CODE, StartBackupJob::SERVICE), (0x0d01, Service::Backup));
}

#[test]
fn the_bytes_of_access() {
    use crate::verbs::access::{CompareRoles, ComparedRoles, WouldForget};
    let roles = Some(crate::Blob(bytes::Bytes::from_static(b"ab")));
    assert_eq!(crate::encode(&CompareRoles { digest: 7, roles }).unwrap()[..], [7, 1, 2, b'a', b'b']);
    assert_eq!(crate::encode(&ComparedRoles { digest: 7, roles: None }).unwrap()[..], [7, 0]);
    assert_eq!(crate::encode(&WouldForget { before: 7, after: 8 }).unwrap()[..], [7, 8]);
    assert_eq!((CompareRoles::CODE, CompareRoles::SERVICE), (0x0a01, Service::Access));
}

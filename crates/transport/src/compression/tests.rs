//! Two framed sockets, of which the first compresses.

use super::*;
use crate::framed_socket::FramedSocket;
use futures::future::poll_fn;
use kula_types::Timestamp;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, duplex};

const PEER: NodeId = NodeId(uuid::Uuid::nil());

struct Pair {
    near: FramedSocket,
    far: FramedSocket,
    compression: Compression,
    /// Polls of the writer, and reads of the reader.
    steps: [usize; 2],
}

impl Pair {
    fn new(room: usize) -> Self {
        let (near, far) = duplex(room);
        let (mut near, mut far) = (FramedSocket::new(Box::new(near)), FramedSocket::new(Box::new(far)));
        let peers = Snapshot::new(Arc::new(Set::from_iter([PEER])));
        let compression = Compression { peers, before: Counter::default(), after: Counter::default() };
        near.compress_by(&compression, PEER);
        far.trust();
        Pair { near, far, compression, steps: [0; 2] }
    }

    /// Sends the frames together, checks that they arrive, and returns their bytes on the line.
    async fn send(&mut self, frames: &[Frame]) -> usize {
        let Pair { near, far, steps: [polls, reads], .. } = self;
        let before = near.written;
        frames.iter().for_each(|frame| near.push(frame, Timestamp::MAX));
        let write = poll_fn(|cx| {
            *polls += 1;
            near.poll_write(cx)
        });
        let read = async {
            let mut arrived = Vec::new();
            while arrived.len() < frames.len() {
                poll_fn(|cx| far.poll_read(cx)).await.unwrap();
                *reads += 1;
                arrived.extend(std::iter::from_fn(|| far.next_frame().unwrap()).map(|(frame, _)| frame));
            }
            assert!(arrived == frames);
        };
        let both = futures::future::join(write, read);
        tokio::time::timeout(Duration::from_secs(1), both).await.expect("a frame hangs").0.unwrap();
        assert!(!near.has_output());
        usize::try_from(near.written - before).unwrap()
    }
}

fn frame(body: impl Into<Bytes>) -> Frame {
    Frame { lane: Lane::Request, verb: 0x0501, body: body.into(), ..marker() }
}

fn noise(seed: u64) -> impl Iterator<Item = u8> {
    let next = |roll: &u64| Some(roll.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(seed), next).skip(2).map(|roll| roll.to_be_bytes()[0])
}

#[tokio::test(start_paused = true)]
async fn small_documents_shrink_one_at_a_time_and_random_bytes_hardly_grow() {
    let (mut pair, mut plain, mut sent) = (Pair::new(1 << 20), 0, 0);
    for seed in 0..200 {
        let id: String = noise(seed).take(16).map(|byte| format!("{byte:02x}")).collect();
        let frame = frame(format!(r#"{{"id":"{id}","customer":{seed},"status":"paid","total":{}}}"#, seed * 7_919));
        plain += frame.wire_bytes();
        sent += pair.send(&[frame]).await;
    }
    assert!(sent * 10 <= plain * 6, "{sent} of {plain}");
    let counted = [pair.compression.before.get(), pair.compression.after.get()];
    assert_eq!(counted, [plain as u64, (sent - marker().wire_bytes()) as u64]);
    assert!(pair.send(&[frame(Vec::from_iter(noise(999).take(100_000)))]).await < 100_100);
}

#[tokio::test(start_paused = true)]
async fn frames_arrive_wherever_the_socket_and_the_steps_cut_them() {
    let step = READ_BYTES - marker().wire_bytes();
    for (room, random_bytes) in [(1, 20), (61, 5_000), (5_000, usize::MAX), (1 << 20, 20), (1 << 20, usize::MAX)] {
        let mut pair = Pair::new(room);
        let sized = |bytes| frame(Vec::from_iter(noise(1).take(random_bytes).chain(std::iter::repeat(0)).take(bytes)));
        let frames = [0, 9, 5_000, step - 1, step, step + 1, step + READ_BYTES].map(sized);
        pair.send(&[Frame { lane: Lane::Urgent, ..sized(5_000) }, sized(3)]).await;
        for frames in frames.chunks(1).chain(frames.chunks(4)) {
            pair.send(frames).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_frame_takes_many_steps_at_both_ends() {
    let mut pair = Pair::new(1 << 20);
    assert!(pair.send(&[frame(vec![0; 80 * READ_BYTES])]).await < 10_000);
    assert!(pair.steps.iter().all(|steps| *steps > 80), "{:?}", pair.steps);
}

#[tokio::test(start_paused = true)]
async fn a_stream_begins_with_the_first_request_to_a_named_peer_and_stays() {
    let (mut pair, request) = (Pair::new(1 << 20), [frame(vec![0; 1_000])]);
    assert_eq!(pair.send(&[Frame { lane: Lane::Urgent, ..request[0].clone() }]).await, 1_044);
    for (named, is_plain) in [(None, true), (Some(PEER), false), (None, false)] {
        pair.compression.peers.store(Arc::new(Set::from_iter(named)));
        assert_eq!(pair.send(&request).await == 1_044, is_plain);
    }
}

/// The frames that a socket reads from a marker and `stream`, and whether it ends because of garbage.
async fn read(is_trusted: bool, stream: &[u8]) -> (usize, bool) {
    let (near, mut far) = duplex(1 << 20);
    let (mut socket, mut frames) = (FramedSocket::new(Box::new(near)), 0);
    if is_trusted {
        socket.trust();
    }
    far.write_all(&[&marker().head(Timestamp::MAX), stream].concat()).await.unwrap();
    drop(far);
    loop {
        let step = match socket.next_frame() {
            Ok(None) => poll_fn(|cx| socket.poll_read(cx)).await,
            frame => frame.map(|_| frames += 1),
        };
        if let Err(why) = step {
            return (frames, matches!(why, Disconnect::Garbage(_)));
        }
    }
}

#[tokio::test]
async fn only_one_valid_stream_of_an_introduced_peer_is_read() {
    assert_eq!(marker().head(Timestamp::MAX)[8..16], [1, 2, 0, 0, 3, 1, 0, 0]);
    // The magic number, a header with the window, and one raw block of 44 bytes.
    let stream = |window_log: u8, frame: Frame| {
        [&[0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, 0x60, 1, 0][..], &frame.head(Timestamp::MAX)].concat()
    };
    assert_eq!(read(true, &stream(17, frame(""))).await, (1, false));
    assert_eq!(read(true, &stream(18, frame(""))).await, (0, true));
    assert_eq!(read(false, &stream(17, frame(""))).await, (0, true));
    assert_eq!(read(true, &stream(17, marker())).await, (0, true));
    assert_eq!(read(true, &[7; 50]).await, (0, true));
}

#[test]
fn both_directions_of_a_connection_take_less_than_half_a_mebibyte() {
    let mut compressor = Pair::new(1).compression.stream_to(PEER).unwrap();
    compressor.push(vec![7; COMPRESSED_PER_POLL].into());
    let mut decompressor = Decompressor::new(compressor.step().unwrap().into()).unwrap();
    assert!(!decompressor.step().unwrap().is_empty());
    let bytes = compressor.context.sizeof() + decompressor.context.sizeof() + decompressor.output.capacity();
    assert!(bytes < 512 << 10, "{bytes}");
}

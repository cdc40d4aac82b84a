//! Answers that are larger than a frame. They leave in parts between the other frames, one answer at a time. Pure.

use crate::limits::{LARGE_ANSWERS_BYTES_MAX, PART_BYTES};
use bytes::{Bytes, BytesMut};
use kula_wire::{Frame, Kind, limits::ANSWER_BYTES_MAX};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct LargeAnswers {
    /// The responses, each with the rest of its body.
    waiting: VecDeque<Frame>,
    /// Bytes of other frames since the last part.
    passed_bytes: usize,
}

impl LargeAnswers {
    /// Queues a response, and says whether there was room.
    pub fn push(&mut self, response: Frame) -> bool {
        let bytes: usize = self.waiting.iter().chain([&response]).map(|frame| frame.body.len()).sum();
        let has_room = self.waiting.is_empty() || bytes <= LARGE_ANSWERS_BYTES_MAX;
        self.waiting.extend(has_room.then_some(response));
        has_room
    }

    /// The next part, or the frame of `other`. Each side gets half of the bytes while both have some.
    pub fn next_or(&mut self, other: impl FnOnce() -> Option<Frame>) -> Option<Frame> {
        let Some(response) = self.waiting.front_mut() else { return other() };
        if self.passed_bytes < PART_BYTES
            && let Some(frame) = other()
        {
            self.passed_bytes += frame.wire_bytes();
            return Some(frame);
        }
        self.passed_bytes = 0;
        if response.body.len() <= PART_BYTES {
            return self.waiting.pop_front();
        }
        Some(Frame { kind: Kind::Part, body: response.body.split_to(PART_BYTES), ..*response })
    }
}

/// The parts of the large answer that is arriving.
#[derive(Default)]
pub(crate) struct Assembly {
    request: Option<u64>,
    body: BytesMut,
}

impl Assembly {
    /// Adds a part. `false` means that the peer mixes two answers, or exceeds the bound.
    pub fn add(&mut self, part: &Frame) -> bool {
        self.body.extend_from_slice(&part.body);
        *self.request.get_or_insert(part.request) == part.request && self.body.len() <= ANSWER_BYTES_MAX
    }

    /// The whole body of a response.
    pub fn complete(&mut self, request: u64, last: Bytes) -> Bytes {
        if self.request != Some(request) {
            return last;
        }
        self.body.extend_from_slice(&last);
        std::mem::take(self).body.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_wire::Lane;

    fn response(request: u64, body: Bytes) -> Frame {
        Frame { kind: Kind::Response, lane: Lane::Request, verb: 1, request, deadline_ms: 0, trace: 0, body }
    }

    #[test]
    fn large_answers_arrive_whole_beside_an_endless_stream_of_small_ones() {
        let bodies = [3 * PART_BYTES, 2 * PART_BYTES + 1].map(|bytes| (0..251).cycle().take(bytes).collect::<Bytes>());
        let (mut large, mut assembly, mut arrived) = (LargeAnswers::default(), Assembly::default(), Vec::new());
        (1..).zip(&bodies).for_each(|(request, body)| assert!(large.push(response(request, body.clone()))));
        let small = Bytes::from(vec![7; PART_BYTES / 2]);
        for _ in 0..18 {
            match large.next_or(|| Some(response(9, small.clone()))).unwrap() {
                part @ Frame { kind: Kind::Part, .. } => assert!(assembly.add(&part)),
                last => arrived.push(assembly.complete(last.request, last.body)),
            }
        }
        let (passed, whole): (Vec<_>, Vec<_>) = arrived.into_iter().partition(|body| *body == small);
        assert!(passed.len() == 12 && whole == bodies);
    }

    #[test]
    fn mixed_parts_and_a_full_queue_are_refused() {
        let (mut large, mut assembly) = (LargeAnswers::default(), Assembly::default());
        assert!(assembly.add(&response(1, "a".into())) && !assembly.add(&response(2, "b".into())));
        assert!(large.push(response(1, vec![0; LARGE_ANSWERS_BYTES_MAX + 1].into())));
        assert!(!large.push(response(2, "b".into())));
    }
}

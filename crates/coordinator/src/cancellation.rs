//! The flag by which a front end stops a read that would ask its replicas for further pages.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

/// A read whose flag is set ends with its next step: a scan without an answer, and a read of rows with those found. Clones are the same
/// flag. The default can never be set, and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Option<Arc<AtomicBool>>);

impl Cancellation {
    /// A flag that can be set.
    pub fn armed() -> Cancellation {
        Cancellation(Some(Arc::default()))
    }

    pub fn cancel(&self) {
        if let Some(flag) = &self.0 {
            flag.store(true, Relaxed);
        }
    }

    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.0.as_ref().is_some_and(|flag| flag.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        KeyRead, KeysScan, ReadForm, RowSelection,
        events::{Effect, Event, ReplicaAnswer},
        fixture::{Coordinator, get, list, ring, wide_table},
    };
    use kula_actor::Reply;
    use kula_lattice::Slice;
    use kula_placement::ReadRepair;
    use kula_replica::{RangePage, ReplicaOp, ReplicaRead, Response};
    use kula_types::{ClusteringKey, DecoratedKey, Token};
    use std::{collections::VecDeque, ops::Bound};

    /// The requests that a read sends after its flag is set. Its owners never come to the end of their deleted data.
    fn requests_after_cancel(begin: impl FnOnce(&mut Coordinator, Cancellation) -> Vec<Effect>) -> usize {
        let (mut coordinator, flag) =
            (Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Off)), Cancellation::armed());
        let (mut effects, mut answered, mut late) = (VecDeque::from(begin(&mut coordinator, flag.clone())), 0, 0);
        let mut owner = crate::fixture::Double::default();
        while let Some(effect) = effects.pop_front().filter(|_| answered < 100) {
            let Effect::Send { tag, fence, op, .. } = effect else { continue };
            answered += 1;
            if answered == 20 {
                flag.cancel();
            }
            let answer = match &op {
                ReplicaOp::ReadRange { after, .. } => {
                    let resume = Some(DecoratedKey::before(Token(after.token.0 + 2)));
                    ReplicaAnswer::Served(Response::Range(RangePage { rows: Vec::new(), resume, rest: None }))
                }
                ReplicaOp::Read(read @ ReplicaRead { slices: Some(slices), .. }) => {
                    let slice = slices.as_slice()[0].clone();
                    let first = ReplicaRead::new(read.table, read.key.clone(), slice, read.wanted.clone(), read.now);
                    crate::fixture::answered(owner.serve(fence, &ReplicaOp::Read(first)))
                }
                other => crate::fixture::answered(owner.serve(fence, other)),
            };
            let next = coordinator.step(Event::Replied { tag, answer });
            late += next.iter().filter(|effect| answered >= 20 && matches!(effect, Effect::Send { .. })).count();
            effects.extend(next);
        }
        assert!(answered >= 20 && coordinator.machine.in_flight() == 0, "{answered} answers");
        late
    }

    #[test]
    fn a_cancelled_scan_asks_for_no_further_page() {
        let scan = |it: &mut Coordinator, cancellation| it.scan(KeysScan { cancellation, ..list("lww", 10) }).1;
        assert_eq!(requests_after_cancel(scan), 0);
    }

    #[test]
    fn a_cancelled_read_of_many_slices_asks_for_no_further_one() {
        let key = |number: u8| ClusteringKey::copy_from(&[number]);
        let slice =
            |number: u8| Slice { from: Bound::Included(key(2 * number)), to: Bound::Excluded(key(2 * number + 1)) };
        let (slices, rows_max, bytes_max) = ((0..100).map(slice).collect(), 10, 1 << 20);
        let rows = RowSelection { slices, is_reverse: false, from: None, rows_max, bytes_max, has_statics: false };
        let (table, form) = (wide_table(), ReadForm::Rows(rows, Reply::ignored()));
        let read =
            |it: &mut Coordinator, cancellation| it.read(KeyRead { table, form, cancellation, ..get("lww", "k") }).1;
        assert_eq!(requests_after_cancel(read), 0);
    }
}

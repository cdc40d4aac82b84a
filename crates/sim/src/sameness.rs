//! The oracle's equality of two states of a partition.

use bytes::Bytes;
use kula_lattice::{Body, Partition};
use kula_types::Timestamp;

/// The normal form. The markers of clustered and static rows lose their op-ids: an owner takes those out of a hint of which
/// something is hidden, though the rest of it is shown.
pub fn normal(partition: &Partition) -> Partition {
    let mut normal = partition.clone().normal(None);
    let clustered = normal.rows.iter_mut().filter(|(clustering, _)| !clustering.as_bytes().is_empty());
    let markers = clustered.map(|(_, row)| row).chain(normal.statics.as_deref_mut()).flat_map(|row| &mut row.marker);
    markers.filter(|marker| marker.body != Body::STUB).for_each(|marker| marker.body = Body::Full(Bytes::new()));
    normal
}

/// Whether two states differ in nothing but the bytes of values that expire: a merge drops them where all clocks say that
/// it is time.
pub fn holds_the_same(one: &Partition, other: &Partition) -> bool {
    let without_expiring = |partition: &Partition| {
        let mut partition = normal(partition);
        partition.compact(Some(Timestamp::MAX), None);
        partition
    };
    normal(one) == normal(other) || without_expiring(one) == without_expiring(other)
}

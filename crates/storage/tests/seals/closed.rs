//! The SSTables that a round's closed set keeps open while compaction goes on.

use super::{TABLE, flush_each, put, started};
use kula_disk::SimDisk;
use kula_storage::ClosedRequest;
use std::{collections::BTreeMap, sync::Arc};

#[test]
fn a_closed_set_frees_the_inputs_of_a_merge_unless_later_writes_went_into_it() {
    let open_files = |is_closed: bool, has_later_writes: bool| {
        let disk = SimDisk::new(1);
        let (mut storage, tables) = (started(&disk, None, 2_000), Arc::new(BTreeMap::from([(TABLE, None)])));
        (0..2).for_each(|step| flush_each(&mut storage, 0..200, &put(step, 1)));
        if is_closed {
            assert!(storage.first_shard().closed(ClosedRequest::Pin(tables.clone())).is_none());
        }
        if has_later_writes {
            flush_each(&mut storage, 0..200, &put(2, 2));
        }
        storage.compact().unwrap();
        storage.run_jobs().unwrap();
        disk.open_files()
    };
    assert_eq!(open_files(true, false), open_files(false, false));
    let (closed, open) = (open_files(true, true), open_files(false, true));
    assert!(closed > open, "{closed} and {open}");
}

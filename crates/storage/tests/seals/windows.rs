//! Time windows with a few rows each: their SSTables are merged, and still leave the disk when they expire.

use super::*;
use kula_storage::engine::sstable::Sstable;

const HOUR: i64 = 3_600_000_000;

fn set_hourly(storage: &mut OneThread, sealed: Option<Horizon>) {
    let hourly = TableSettings { window: "1h".parse().unwrap(), sealed, ..TableSettings::default() };
    storage.set_tables(Arc::new(BTreeMap::from([(TABLE, hourly)]))).unwrap();
    storage.run_jobs().unwrap();
}

#[test]
fn old_windows_are_merged_and_expired_ones_go_as_whole_sstables() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk, None, u64::MAX);
    set_hourly(&mut storage, None);
    for hour in 0..300_i64 {
        let expires = (hour % 2 == 0).then(|| at((hour + 400) * HOUR));
        let cell = Cell::put(Key::of(at(hour * HOUR), mid()), expires, vec![b'x'; 40].into());
        let number = hour.cast_unsigned();
        flush_each(&mut storage, number..number + 1, &Partition::of_cell(row(0), COLUMN, cell));
        assert!(storage.first_shard().statistics().sstables <= 28, "hour {hour}");
        assert!(!storage.first_shard().is_behind(), "hour {hour}");
    }
    assert_eq!(storage.scan(TABLE, 1_000).len(), 300);
    for meta in storage.first_shard().shard().live() {
        let sstable = Sstable::open(&disk, "shard-000", meta).unwrap();
        let contents = sstable.statistics().contents().unwrap();
        assert!(contents.lasting_bodies == 0 || contents.expiries.is_none(), "no value holds an expiring one back");
    }
    storage.survey(at(800 * HOUR)).unwrap();
    set_hourly(&mut storage, horizon(1, 800 * HOUR));
    // Without the seal, a read shows all that is on disk.
    let restarted = started(&disk.crash(Survivors::None), None, u64::MAX);
    assert_eq!(restarted.scan(TABLE, 1_000).len(), 150);
}

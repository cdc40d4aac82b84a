//! Guests: writes that this node keeps in place of an owner that is down, and shows to reads until the owner has them
//! (sloppy quorum, Dynamo §4.6).
//!
//! A guest is stored twice: as a hint for its owner, and in a table of its own, where reads find it. The id of that
//! table is derived from the owner and an *epoch*. An epoch ends when all hints for the owner are delivered; then its
//! tables are dropped as a whole. The format of the files is in `docs/format/hint-log.md`.

use crate::target_log::{HINTS, LogFailure, target_named};
use kula_disk::{
    Disk, DiskError,
    atomic::{Format, StateError, read_atomic, write_atomic},
    log::LogError,
};
use kula_types::{NodeId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

const FORMAT: Format = Format { magic: *b"KulaGues", version: 1 };
const SUFFIX: &str = ".guests";
/// Ended epochs that are remembered for each owner. The commit log may still have their guests, which a replay after a crash
/// brings back.
const ENDED_MAX: usize = 256;
/// The upper half of an epoch that began in cluster format 6 or later. The ids of its tables end with its tag.
const TAGGED: u64 = 0x4775_6573;

/// A period in which this node keeps guests for one owner, identified by a random number that is not reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch(pub u64);

/// The epochs of one owner's guests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    /// The running epoch; None if no guest is kept.
    pub current: Option<Epoch>,
    /// The last epochs that ended, oldest first. Their tables can be dropped.
    pub ended: Vec<Epoch>,
}

/// The epochs of all owners of whose guests something may be left.
pub type GuestEpochs = BTreeMap<NodeId, Epochs>;

impl Epoch {
    /// Id of the table that stores this owner's guests of `table`.
    pub fn table(self, table: TableId, owner: NodeId) -> TableId {
        let named = [&b"guests"[..], &table.0, owner.0.as_bytes(), &self.0.to_le_bytes()].concat();
        let mut id = xxh3_128(&named).to_le_bytes();
        if let Some(tag) = self.tag(owner) {
            id[8..].copy_from_slice(&tag);
        }
        TableId(id)
    }

    /// The highest bit is clear, which keeps the ids out of the schema's eras.
    fn tag(self, owner: NodeId) -> Option<[u8; 8]> {
        (self.0 >> 32 == TAGGED).then(|| (xxh3_64_with_seed(owner.0.as_bytes(), self.0) >> 1).to_be_bytes())
    }
}

/// The test for the tables of these epochs. It needs no schema, which may have forgotten a table that has guests. It finds no
/// table of an epoch from before cluster format 6.
pub fn tables_of_epochs(epochs: &[(NodeId, Epoch)]) -> impl Fn(TableId) -> bool + use<> {
    let tags = BTreeSet::from_iter(epochs.iter().filter_map(|(owner, epoch)| epoch.tag(*owner)));
    move |table| tags.contains(&table.0[8..])
}

pub(crate) struct Guests {
    disk: Arc<dyn Disk>,
    epochs: GuestEpochs,
}

impl Guests {
    /// Reads the epochs. If an epoch is unreadable, its guests are still delivered, but reads no longer find them.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Guests, DiskError> {
        let mut epochs = GuestEpochs::new();
        for name in disk.list(HINTS)? {
            let Some(owner) = target_named(&name, SUFFIX) else { continue };
            match read_atomic(&*disk, &name_of(owner), FORMAT) {
                Ok(payload) => drop(epochs.insert(owner, payload.and_then(decode).unwrap_or_default())),
                Err(StateError::Disk(error)) if error.is_temporary() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Guests { disk, epochs })
    }

    pub fn epochs(&self) -> &GuestEpochs {
        &self.epochs
    }

    /// Epoch for a new guest of this owner, durable. Begins one if none is running.
    pub fn epoch_for(&mut self, owner: NodeId) -> Result<Epoch, LogFailure> {
        let epochs = self.epochs.entry(owner).or_default();
        if let Some(current) = epochs.current {
            return Ok(current);
        }
        let begun = self.disk.salt().and_then(|salt| {
            let mut epoch = Epoch(TAGGED << 32 | salt >> 33);
            while epochs.ended.contains(&epoch) {
                epoch.0 = epoch.0.wrapping_add(1);
            }
            let epochs = Epochs { current: Some(epoch), ended: epochs.ended.clone() };
            write_atomic(&*self.disk, &name_of(owner), FORMAT, &encode(&epochs)).map(|()| (epoch, epochs))
        });
        let (epoch, begun) = begun.map_err(|error| LogFailure::of(owner, LogError::Disk(error)))?;
        *epochs = begun;
        Ok(epoch)
    }

    /// Ends the owner's epoch, because all its hints are delivered. If the disk has no room for that, the next start
    /// ends it again.
    pub fn delivered(&mut self, owner: NodeId) -> Result<(), LogFailure> {
        let Some(epochs) = self.epochs.get_mut(&owner) else { return Ok(()) };
        let Some(ended) = epochs.current.take() else { return Ok(()) };
        epochs.ended.push(ended);
        let forgotten = epochs.ended.len().saturating_sub(ENDED_MAX);
        epochs.ended.drain(..forgotten);
        match write_atomic(&*self.disk, &name_of(owner), FORMAT, &encode(epochs)) {
            Err(error) if !error.is_temporary() => Err(LogFailure::of(owner, LogError::Disk(error))),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// Forgets the ended epochs of which storage holds nothing, and the owners that have no other. Must be called between the
/// replay of the commit log and `spawn`, because only then can no guest of such an epoch return.
pub fn forget_dropped_guests(disk: &Arc<dyn Disk>, is_held: impl Fn(NodeId, Epoch) -> bool) -> Result<(), DiskError> {
    if !disk.exists(HINTS)? {
        return Ok(());
    }
    for (owner, mut epochs) in Guests::open(Arc::clone(disk))?.epochs {
        let known = epochs.ended.len();
        epochs.ended.retain(|epoch| is_held(owner, *epoch));
        if epochs == Epochs::default() {
            disk.unlink(&name_of(owner))?;
        } else if epochs.ended.len() < known {
            write_atomic(&**disk, &name_of(owner), FORMAT, &encode(&epochs))?;
        }
    }
    Ok(())
}

/// The current epoch, or 0 for none, then those that ended.
fn encode(Epochs { current, ended }: &Epochs) -> Vec<u8> {
    let current = current.map_or(0, |epoch| epoch.0);
    std::iter::once(current).chain(ended.iter().map(|epoch| epoch.0)).flat_map(u64::to_le_bytes).collect()
}

fn decode(payload: Vec<u8>) -> Option<Epochs> {
    let (numbers, []) = payload.as_chunks::<8>() else { return None };
    let (current, ended) = numbers.split_first()?;
    let epoch = |bytes: &[u8; 8]| Some(Epoch(u64::from_le_bytes(*bytes))).filter(|epoch| epoch.0 != 0);
    Some(Epochs { current: epoch(current), ended: ended.iter().filter_map(epoch).collect() })
}

fn name_of(owner: NodeId) -> String {
    format!("{HINTS}/{owner}{SUFFIX}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::node;
    use kula_disk::{Access, SimDisk};

    fn open(disk: &SimDisk) -> Guests {
        if !disk.exists(HINTS).unwrap() {
            disk.create_dir(HINTS).unwrap();
        }
        Guests::open(Arc::new(disk.clone())).unwrap()
    }

    #[test]
    fn an_epoch_lasts_until_all_is_delivered_also_across_restarts() {
        let disk = SimDisk::new(1);
        let mut guests = open(&disk);
        let first = guests.epoch_for(node(1)).unwrap();
        assert_eq!(guests.epoch_for(node(1)), Ok(first));
        assert_ne!(guests.epoch_for(node(2)), Ok(first));

        let mut guests = open(&disk);
        assert_eq!(guests.epoch_for(node(1)), Ok(first));
        guests.delivered(node(1)).unwrap();
        guests.delivered(node(1)).unwrap();
        assert_eq!(guests.epochs()[&node(1)], Epochs { current: None, ended: vec![first] });
        assert_eq!(open(&disk).epochs(), guests.epochs());
        assert_ne!(guests.epoch_for(node(1)), Ok(first));
        for _ in 0..ENDED_MAX + 3 {
            guests.delivered(node(1)).unwrap();
            guests.epoch_for(node(1)).unwrap();
        }
        let epochs = open(&disk).epochs()[&node(1)].clone();
        assert!(epochs.ended.len() == ENDED_MAX && !epochs.ended.contains(&first) && epochs.current.is_some());
    }

    #[test]
    fn each_owner_and_epoch_has_tables_of_its_own() {
        let table = TableId([7; 16]);
        let ids = [
            Epoch(1).table(table, node(1)),
            Epoch(2).table(table, node(1)),
            Epoch(1).table(table, node(2)),
            Epoch(1).table(TableId([8; 16]), node(1)),
        ];
        assert!((1..ids.len()).all(|index| !ids[..index].contains(&ids[index])));
    }

    #[test]
    fn a_damaged_file_costs_no_start() {
        let disk = SimDisk::new(1);
        open(&disk).epoch_for(node(1)).unwrap();
        let file = disk.open(&name_of(node(1)), Access::ReadWrite).unwrap();
        disk.overwrite(&name_of(node(1)), 0, &vec![0xff; usize::try_from(file.len().unwrap()).unwrap()]).unwrap();
        let mut guests = open(&disk);
        assert!(guests.epochs().is_empty());
        guests.epoch_for(node(1)).unwrap();
    }

    #[test]
    fn a_start_forgets_the_epochs_and_owners_of_which_nothing_is_left() {
        let disk = SimDisk::new(1);
        let mut guests = open(&disk);
        let [_, held, _] = [1, 2, 3].map(|owner| guests.epoch_for(node(owner)).unwrap());
        (1..=3).for_each(|owner| guests.delivered(node(owner)).unwrap());
        let current = guests.epoch_for(node(3)).ok();
        forget_dropped_guests(&guests.disk, |_, epoch| epoch == held).unwrap();
        let left =
            [(node(2), Epochs { current: None, ended: vec![held] }), (node(3), Epochs { current, ended: Vec::new() })];
        assert_eq!(*open(&disk).epochs(), GuestEpochs::from(left));
        assert_eq!(disk.files().len(), 2);
    }

    #[test]
    fn the_tables_of_an_epoch_are_known_without_a_schema() {
        let (disk, table, owner) = (SimDisk::new(1), TableId([7; 16]), node(1));
        let mut guests = open(&disk);
        guests.epoch_for(owner).unwrap();
        let [ended, current] =
            [(); 2].map(|()| guests.delivered(owner).and_then(|()| guests.epoch_for(owner)).unwrap());
        let is_ended = tables_of_epochs(&[(owner, open(&disk).epochs()[&owner].ended[1])]);
        let ids = [ended.table(table, owner), current.table(table, owner), ended.table(table, node(2)), table];
        assert_eq!(ids.map(is_ended), [true, false, false, false]);
        assert_ne!(ended.table(TableId([8; 16]), owner), ids[0]);
        assert_eq!(Epoch(TAGGED << 32 | 1).table(table, owner).to_string(), "02b5a025f64b5f1651834f5c1b8a3599");
    }
}

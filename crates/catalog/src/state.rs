//! The file `schema.state`, and the schema that a node starts with.
//!
//! A change is stored atomically, before it is published. The first schema is made only together with the first
//! ring, so a directory that lost its schema does not start without its tables.

use crate::{CatalogError, Event, Machine, limits};
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format},
    journal::{self, Journal},
};
use kula_fault::{Mutant, planted};
use kula_schema::{Patch, Schema, form};
use kula_types::ClusterId;

/// Name of the file in the data directory.
pub const FILE: &str = "schema.state";
const FORMAT: Format = Format { magic: *b"KULASCHM", version: form::VERSION };

/// Loads the schema of this directory, or makes the first one of a new cluster. It is durable when this returns.
/// `bound` is the cluster that the directory belongs to. The caller sets that only after the ring and the schema are
/// stored, so a bound directory without a schema is damaged.
pub fn open(disk: &dyn Disk, bound: Option<ClusterId>) -> Result<Schema, CatalogError> {
    match (load(disk)?, bound) {
        (Some(schema), _) => Ok(schema),
        (None, Some(cluster)) => Err(CatalogError::Missing { cluster }),
        (None, None) => {
            let schema = Schema::first();
            store(disk, &schema)?;
            Ok(schema)
        }
    }
}

/// The schema of a directory that no node uses; None if it has none.
pub fn load(disk: &dyn Disk) -> Result<Option<Schema>, CatalogError> {
    read(disk, FILE)
}

/// The schema in the folder of a snapshot; None if it has none.
pub fn load_in(disk: &dyn Disk, folder: &str) -> Result<Option<Schema>, CatalogError> {
    read(disk, &format!("{folder}/{FILE}"))
}

fn read(disk: &dyn Disk, file: &str) -> Result<Option<Schema>, CatalogError> {
    let Some(stored) = journal::read(disk, file, FORMAT, FORMAT.version)? else { return Ok(None) };
    let mut schema = form::decode(&stored.checkpoint)?;
    let mut failure = None;
    schema.apply(
        stored.records.iter().map_while(|record| form::decode_patch(record).map_err(|it| failure = Some(it)).ok()),
    );
    failure.map_or(Ok(Some(schema)), |error| Err(error.into()))
}

/// Writes the schema of a snapshot into its folder.
pub fn store_in(disk: &dyn Disk, folder: &str, schema: &Schema) -> Result<(), CatalogError> {
    Ok(atomic::write_atomic(disk, &format!("{folder}/{FILE}"), FORMAT, &form::encode(schema)?)?)
}

/// The writer of a running node's schema. It appends patches.
pub struct StateFile {
    journal: Journal,
    /// `Schema::bytes` at the last checkpoint.
    checkpoint_bytes: usize,
    /// The length of a schema for which the whole reserve is there; 0 if that is unknown.
    reserved_bytes: usize,
}

impl Default for StateFile {
    fn default() -> Self {
        StateFile { journal: Journal::new(FILE, FORMAT), checkpoint_bytes: 0, reserved_bytes: 0 }
    }
}

impl StateFile {
    /// Stores the schema that is `to_store`, and returns the machine's next event; None if it waits for nothing.
    pub fn store(&mut self, disk: &dyn Disk, machine: &Machine) -> Option<Event> {
        let outcome = match machine.to_store()? {
            next if *next == **machine.schema() => Ok(()),
            next if next.eras().is_none() => store(disk, next),
            next => self
                .write(disk, next, &machine.patch_to_store()?)
                .and_then(|()| self.reserve(disk, limits::reserved_bytes(next, machine.partitions))),
        };
        Some(Event::Stored { outcome })
    }

    /// Rounds go on without a node whose disk is full, and it can coordinate writes only while it learns their epochs.
    pub(crate) fn reserve(&mut self, disk: &dyn Disk, bytes: usize) -> Result<(), CatalogError> {
        if self.reserved_bytes != bytes {
            self.reserved_bytes = match self.journal.reserve(disk, bytes).map_err(CatalogError::from) {
                Ok(()) => bytes,
                Err(error) if error.fences() => return Err(error),
                Err(_) => 0,
            };
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, disk: &dyn Disk, next: &Schema, patch: &Patch) -> Result<(), CatalogError> {
        if planted(Mutant::SchemaNotStored) {
            return Ok(());
        }
        // An append that fails for room may have written the first of its two copies.
        let uncertain = |error| match error {
            DiskError::Full { .. } => CatalogError::NotSynced(error),
            error => error.into(),
        };
        let is_appended = self.journal.append(disk, &form::encode_patch(patch)?).map_err(uncertain)?;
        if is_appended && next.bytes() >= self.checkpoint_bytes / 2 {
            return Ok(());
        }
        self.checkpoint_bytes = next.bytes();
        let whole = form::encode(next)?;
        match self.journal.checkpoint(disk, &whole).map_err(CatalogError::from) {
            // The checkpoint was only to free space, and both the old file and the new one have the change.
            Err(error) if is_appended && !error.fences() => Ok(()),
            Err(CatalogError::DiskFull) => {
                self.reserved_bytes = 0;
                self.journal.checkpoint_in_reserve(disk, whole)?.then_some(()).ok_or(CatalogError::DiskFull)
            }
            outcome => outcome,
        }
    }
}

/// Makes a schema durable. After an error the file holds either the old one or the new one.
pub fn store(disk: &dyn Disk, schema: &Schema) -> Result<(), CatalogError> {
    if planted(Mutant::SchemaNotStored) {
        return Ok(());
    }
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &form::encode(schema)?)?)
}

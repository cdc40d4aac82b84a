//! The file `schema.state`, and the schema that a node starts with.
//!
//! The file is replaced atomically, before the schema is published. The first schema is made only together with the
//! first ring, so a directory that lost its schema does not start without its tables.

use crate::{CatalogError, Event, Machine};
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_fault::{Mutant, planted};
use kula_schema::{Schema, form};
use kula_types::ClusterId;

/// Name of the file in the data directory.
pub const FILE: &str = "schema.state";
const FORMAT: Format = Format { magic: *b"KULASCHM", version: form::VERSION };

/// Loads the schema of this directory, or makes the first one of a new cluster. It is durable when this returns.
/// `bound` is the cluster that the directory belongs to. The caller sets that only after the ring and the schema are
/// stored, so a bound directory without a schema is damaged.
pub fn open(disk: &dyn Disk, bound: Option<ClusterId>) -> Result<Schema, CatalogError> {
    match (atomic::read_atomic(disk, FILE, FORMAT)?, bound) {
        (Some(bytes), _) => Ok(form::decode(&bytes)?),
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
    atomic::read_atomic(disk, file, FORMAT)?.map(|bytes| Ok(form::decode(&bytes)?)).transpose()
}

impl Machine {
    /// Stores the schema that is `to_store`, and returns the machine's next event; None if it waits for nothing.
    pub fn make_durable(&self, disk: &dyn Disk) -> Option<Event> {
        self.to_store().map(|schema| Event::Stored { outcome: store(disk, schema) })
    }
}

/// Makes a schema durable. After an error the file holds either the old one or the new one.
pub fn store(disk: &dyn Disk, schema: &Schema) -> Result<(), CatalogError> {
    if planted(Mutant::SchemaNotStored) {
        return Ok(());
    }
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &form::encode(schema)?)?)
}

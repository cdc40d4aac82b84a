//! The file `FILE.kula-import` stores the progress of an import, so that the same command resumes it.
//!
//! The state has a digest of all records before its offset. A resumed import reads these records again, which takes a
//! hundredth of the time of storing them, and continues only if the digest is the same. So a changed file or other
//! options are always noticed, whatever the file's length and date. The state also has the ids of table and cluster,
//! because a table that was dropped and created again has lost all records.

use super::window::Checkpoint;
use crate::{Format, TableName};
use serde::{Deserialize, Serialize};
use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The version of the format.
const VERSION: u32 = 1;
/// Largest valid state file.
const STATE_BYTES_MAX: u64 = 64 << 10;

/// Source and target of an import. Only a state with the same subject is resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub cluster: String,
    pub table: String,
    pub table_id: String,
    pub format: String,
    pub key: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    version: u32,
    #[serde(flatten)]
    pub subject: Subject,
    /// Offset in the file, in bytes. All records before it are stored.
    pub offset: u64,
    pub records: u64,
    /// Timestamp of the file's first record, in microseconds.
    pub begun_at: i64,
    /// Modification time of the file when the run began.
    pub modified: Option<std::time::SystemTime>,
    digest: String,
}

/// The state that an earlier import left.
#[derive(Debug, PartialEq, Eq)]
pub enum EarlierImport {
    Nothing,
    /// The state belongs to another import, which the text describes.
    Other(&'static str),
    State(State),
}

impl State {
    pub fn new(subject: &Subject, begun_at: i64, checkpoint: &Checkpoint) -> Self {
        State {
            version: VERSION,
            subject: subject.clone(),
            offset: checkpoint.offset,
            records: checkpoint.digest.records,
            begun_at,
            modified: None,
            digest: checkpoint.digest.to_string(),
        }
    }

    /// Whether this state was saved at the checkpoint.
    pub fn is_at(&self, checkpoint: &Checkpoint) -> bool {
        *self == State { modified: self.modified, ..State::new(&self.subject, self.begun_at, checkpoint) }
    }
}

impl Subject {
    pub fn new(cluster: &str, table: &TableName, table_id: &str, format: Format, key: Option<&str>) -> Self {
        Subject {
            cluster: cluster.to_string(),
            table: table.to_string(),
            table_id: table_id.to_string(),
            format: format.name().to_string(),
            key: key.map(str::to_string),
        }
    }

    fn differs(&self, other: &Subject) -> Option<&'static str> {
        if self.cluster != other.cluster {
            Some("another cluster")
        } else if self.table != other.table {
            Some("another table")
        } else if self.table_id != other.table_id {
            Some("a table of that name that is no more")
        } else if (&self.format, &self.key) != (&other.format, &other.key) {
            Some("another format, key or option")
        } else {
            None
        }
    }
}

/// The path of the state of an import of this file.
pub fn path_of(file: &Path) -> PathBuf {
    file.with_added_extension("kula-import")
}

#[allow(clippy::disallowed_methods, reason = "the import's own file, not the database's")]
pub fn load(path: &Path, subject: &Subject) -> io::Result<EarlierImport> {
    let length = match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(EarlierImport::Nothing),
        metadata => metadata?.len(),
    };
    let text = if length > STATE_BYTES_MAX { Vec::new() } else { std::fs::read(path)? };
    Ok(match serde_json::from_slice::<State>(&text) {
        Ok(state) if state.version == VERSION => match state.subject.differs(subject) {
            Some(what) => EarlierImport::Other(what),
            None => EarlierImport::State(state),
        },
        // The file was truncated by a crash or has another version. Without it the import only takes longer.
        Ok(_) | Err(_) => EarlierImport::Other("an import it does not tell of"),
    })
}

/// Writes a new file and renames it, so that a complete state exists at any time.
#[allow(clippy::disallowed_methods, reason = "the import's own file, not the database's")]
pub fn save(path: &Path, state: &State) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = std::fs::File::options().create(true).write(true).truncate(true).open(&temporary)?;
    file.write_all(&serde_json::to_vec(state)?)?;
    drop(file);
    std::fs::rename(&temporary, path)
}

/// Removes the state, if there is one.
#[allow(clippy::disallowed_methods, reason = "the import's own file, not the database's")]
pub fn forget(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;

    #[test]
    fn a_state_is_used_only_for_what_it_is_of() {
        let table = TableName { keyspace: "demo".parse().unwrap(), table: "packages".parse().unwrap() };
        let subject = Subject::new("c1", &table, "t1", Format::Deb822, Some("Package"));
        let checkpoint = Checkpoint { offset: 1_000, digest: Digest { records: 7, sum: 9 } };
        let path = std::env::temp_dir().join(format!("kula-state-{}", std::process::id()));
        assert_eq!(load(&path, &subject).unwrap(), EarlierImport::Nothing);
        let state = State::new(&subject, 5, &checkpoint);
        save(&path, &state).unwrap();
        assert_eq!(load(&path, &subject).unwrap(), EarlierImport::State(state.clone()));
        for other in [
            Subject { cluster: "c2".into(), ..subject.clone() },
            Subject { table: "demo.others".into(), ..subject.clone() },
            Subject { table_id: "t2".into(), ..subject.clone() },
            Subject { key: None, ..subject.clone() },
        ] {
            assert!(matches!(load(&path, &other).unwrap(), EarlierImport::Other(_)));
        }
        assert!(state.is_at(&checkpoint));
        assert!(!state.is_at(&Checkpoint { offset: 999, ..checkpoint }));
        assert!(!state.is_at(&Checkpoint { digest: Digest { records: 7, sum: 8 }, ..checkpoint }));
        std::fs::File::options().write(true).open(&path).unwrap().set_len(10).unwrap();
        assert!(matches!(load(&path, &subject).unwrap(), EarlierImport::Other(_)), "cut short");
        forget(&path).unwrap();
        forget(&path).unwrap();
        assert_eq!(load(&path, &subject).unwrap(), EarlierImport::Nothing);
    }
}

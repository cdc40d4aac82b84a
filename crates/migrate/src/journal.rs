//! The keys of the rows that were left out. They go to a journal at once, and at the end to a file for the user.
//!
//! Each line of the journal begins with the id of its writer, and the checkpoint has the number of valid lines for each id.
//! So work that is repeated after a kill names no row twice.

#![allow(clippy::disallowed_methods, reason = "files of the command's own, not the database's")]

use crate::{
    Cause, MigrateError,
    checkpoint::{beside, failed, remove_if_there},
    counts::Tally,
    limits::{KEY_CHARS_MAX, NAMED_ROWS_MAX},
    run::Part,
    scan::Page,
};
use kula_clock::{Entropy, SystemEntropy};
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
};

pub(crate) struct Journal {
    path: PathBuf,
    /// The path of the user's file.
    result: PathBuf,
    /// None until this run has a line.
    file: RefCell<Option<BufWriter<File>>>,
}

/// The counts of one range in one run.
pub(crate) struct Account<'a> {
    journal: &'a Journal,
    part: &'a Part<'a>,
    id: u64,
    pub tally: Tally,
}

impl Journal {
    pub fn beside(checkpoint: &Path) -> Journal {
        let (path, result) = (beside(checkpoint, ".journal"), beside(checkpoint, ".left-out.jsonl"));
        Journal { path, result, file: RefCell::new(None) }
    }

    pub fn account<'a>(&'a self, part: &'a Part<'a>) -> Account<'a> {
        Account { journal: self, part, id: SystemEntropy.roll().to_bits(), tally: Tally::default() }
    }

    fn append(&self, id: u64, line: &Value) -> io::Result<()> {
        let mut file = self.file.borrow_mut();
        let file = match &mut *file {
            Some(file) => file,
            none => none.insert(BufWriter::new(File::options().append(true).create(true).open(&self.path)?)),
        };
        // The line break comes first, because a kill may have cut the line before.
        write!(file, "\n{id} {line}")
    }

    /// Makes the lines durable, before a checkpoint counts them.
    pub fn sync(&self) -> Result<(), MigrateError> {
        let sync = |file: &mut BufWriter<File>| file.flush().and_then(|()| file.get_ref().sync_data());
        self.file.borrow_mut().as_mut().map_or(Ok(()), sync).map_err(|error| failed(&self.path, error))
    }

    /// Replaces the lines of these tables in the user's file by the valid ones and `more`. Returns the file if there are any.
    pub fn publish(
        &self,
        parts: &[Part<'_>],
        mut valid: BTreeMap<u64, u64>,
        more: &[Value],
    ) -> Result<Option<PathBuf>, MigrateError> {
        let is_named = !valid.is_empty() || !more.is_empty();
        if !is_named && !self.result.exists() {
            return Ok(None);
        }
        self.sync()?;
        let journal = (!valid.is_empty()).then(|| File::open(&self.path)).transpose();
        let journal = journal.map_err(|error| failed(&self.path, format!("{error}; --restart begins anew")))?;
        let is_of_other_table = |line: &String| {
            serde_json::from_str::<Value>(line)
                .is_ok_and(|line| parts.iter().all(|part| line["table"] != part.table.name))
        };
        let temporary = beside(&self.result, ".new");
        let write = || {
            let mut result = BufWriter::new(File::create(&temporary)?);
            let earlier = File::open(&self.result).into_iter().flat_map(|file| BufReader::new(file).lines());
            earlier.map_while(Result::ok).filter(is_of_other_table).try_for_each(|line| writeln!(result, "{line}"))?;
            for line in journal.into_iter().flat_map(|journal| BufReader::new(journal).split(b'\n')) {
                let line = line?;
                let Some((id, row)) = std::str::from_utf8(&line).ok().and_then(|it| it.split_once(' ')) else {
                    continue;
                };
                if let Some(left) = id.parse().ok().and_then(|id| valid.get_mut(&id)).filter(|left| **left > 0) {
                    *left -= 1;
                    writeln!(result, "{row}")?;
                }
            }
            more.iter().try_for_each(|line| writeln!(result, "{line}"))?;
            result.flush()?;
            fs::rename(&temporary, &self.result)?;
            if result.get_ref().metadata()?.len() == 0 { fs::remove_file(&self.result) } else { Ok(()) }
        };
        write().map(|()| is_named.then(|| self.result.clone())).map_err(|error| failed(&self.result, error))
    }

    pub fn remove(&self) -> Result<(), MigrateError> {
        remove_if_there(&self.path)
    }
}

impl Account<'_> {
    /// Counts a page of the source, all but the fate of its `rows`.
    pub fn read(&mut self, page: &Page) -> Result<(), MigrateError> {
        self.tally.counts.read += page.read;
        self.tally.counts.only_static += page.only_static;
        page.unfit.iter().try_for_each(|(key, cause, why)| self.leave_out(key, *cause, why))
    }

    pub fn leave_out(&mut self, key: &[Vec<u8>], cause: Cause, why: &str) -> Result<(), MigrateError> {
        let (Part { table, is_static, .. }, Tally { counts, named, lines }) = (self.part, &mut self.tally);
        let key = table.shape.key_text(key);
        *counts.left_out.entry(cause).or_default() += 1;
        *lines.entry(self.id).or_default() += 1;
        if named.len() < NAMED_ROWS_MAX {
            let shown: String = key.chars().take(KEY_CHARS_MAX).collect();
            named.push(format!("{} {shown}{}: {why}", table.name, if *is_static { " (static columns)" } else { "" }));
        }
        let line = json!({ "table": table.name, "static": is_static, "where": key, "cause": cause, "why": why });
        self.journal.append(self.id, &line).map_err(|error| failed(&self.journal.path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lines_that_a_checkpoint_has_counted_are_published() {
        let checkpoint = std::env::temp_dir().join(format!("kula-journal-{}", std::process::id()));
        let killed = Journal::beside(&checkpoint);
        for (id, row) in [(1, "a"), (2, "b"), (1, "c")] {
            killed.append(id, &row.into()).unwrap();
        }
        killed.file.borrow_mut().as_mut().unwrap().write_all(b"\n1 \"cut \xc3").unwrap();
        drop(killed);
        let journal = Journal::beside(&checkpoint);
        journal.append(3, &"c".into()).unwrap();
        let result = journal.publish(&[], [(1, 1), (3, 1)].into(), &["d".into()]).unwrap().unwrap();
        assert_eq!(fs::read_to_string(&result).unwrap(), "\"a\"\n\"c\"\n\"d\"\n");
        fs::remove_file(result).unwrap();
        journal.remove().unwrap();
    }
}

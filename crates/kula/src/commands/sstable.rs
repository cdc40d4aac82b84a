//! `kula sstable`: reads SSTables without a node.

use super::{decrypting::Opener, node};
use crate::{
    cli::{Dump, Global, OfFiles, Output, Sstable as Wanted},
    client::Failure,
    exit::Verdict,
    print,
    streams::{self, Stdout},
};
use kula_clock::{Clock, SystemClock};
use kula_disk::{Disk, DiskError, OsDisk};
use kula_kv::{Found as Shown, PresentError, Value, present, row};
use kula_lattice::idempotency;
use kula_node::StartError;
use kula_operator::shown_cell;
use kula_records::{Format, Sibling, Stored, TransferError, Unrepresentable, Writer, shortened};
use kula_schema::{Schema, Table, TableKind};
use kula_storage::{
    StorageError,
    engine::{
        DamagedRange,
        sstable::{Component, Sstable, SstableError},
    },
    offline::{self, SstableFiles},
};
use kula_types::{DecoratedKey, TableId, Timestamp};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufWriter, Write},
    path::Path,
    sync::Arc,
};

const OUTPUT_BUFFER_BYTES: usize = 64 << 10;

pub fn run(wanted: &Wanted, global: &Global) -> Result<Verdict, Failure> {
    let (Wanted::Stats(files) | Wanted::Verify(files) | Wanted::Dump(Dump { files, .. })) = wanted;
    let OfFiles { path, encryption_key } = files;
    let ended =
        Files::find(path, encryption_key.as_ref().map(|key| key.expose().as_str())).and_then(|files| match wanted {
            Wanted::Stats(_) => Ok(files.stats(global)),
            Wanted::Verify(_) => files.verify(global),
            Wanted::Dump(dump) => files.dump(dump),
        });
    match ended {
        Err(Refusal::Failed(failure)) => Err(failure),
        Err(Refusal::Storage(StorageError::Locked)) => Err(Failure::Usage(format!(
            "a node uses {}: `kula snapshot` makes a folder that can be read meanwhile",
            path.display()
        ))),
        Err(Refusal::Storage(error)) => Ok(node::refused(&StartError::Storage(error))),
        Err(Refusal::Key(error)) => Ok(node::refused(&error)),
        Ok(verdict) => Ok(verdict),
    }
}

/// The reason why reading failed or stopped early.
enum Refusal {
    Storage(StorageError),
    Key(StartError),
    Failed(Failure),
}

impl From<StorageError> for Refusal {
    fn from(error: StorageError) -> Self {
        Refusal::Storage(error)
    }
}

impl From<DiskError> for Refusal {
    fn from(error: DiskError) -> Self {
        Refusal::Storage(error.into())
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Refusal::Failed(failure)
    }
}

/// SSTables and what is known of their tables.
struct Files {
    disk: Arc<dyn Disk>,
    found: Vec<SstableFiles>,
    schema: Option<Schema>,
}

impl Files {
    fn find(path: &Path, key: Option<&str>) -> Result<Files, Refusal> {
        let (folder, file) = match OsDisk::open(path) {
            Ok(_) => (path, None),
            Err(DiskError::NotADirectory { .. }) => {
                let name = path.file_name().and_then(|name| name.to_str()).and_then(Component::parse_file_name);
                let Some((file, _)) = name else {
                    let what = format!("{} is no file of an SSTable, whose names end as in -Data.db", path.display());
                    return Err(Failure::Usage(what).into());
                };
                let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
                (folder.unwrap_or(Path::new(".")), Some(file))
            }
            Err(error) => return Err(error.into()),
        };
        let opener = Opener::of(folder, key).map_err(Refusal::Key)?;
        let disk = opener.open(folder).map_err(Refusal::Key)?;
        let mut found = offline::find(&*disk)?;
        found.retain(|files| file.is_none_or(|file| files.file == file));
        // A shard's folder lies in that of the schema. Without one, tables have ids and no names.
        let schema = [folder.to_path_buf(), folder.join("..")]
            .into_iter()
            .find_map(|folder| opener.open(&folder).ok().and_then(|disk| kula_catalog::load(&*disk).ok().flatten()));
        if file.is_none() && !disk.exists(kula_storage::snapshot::FILE)? && disk.exists("commitlog")? {
            errln!(
                "note: writes that were not flushed are in the commit log, which is not read here; a snapshot has them"
            );
        }
        if found.is_empty() {
            return Err(Failure::Usage(format!("there is no SSTable in {}", folder.display())).into());
        }
        Ok(Files { disk, found, schema })
    }

    fn name_of(&self, table: TableId) -> String {
        if table == idempotency::TABLE {
            return "(idempotency keys)".to_owned();
        }
        if kula_storage::votes::is_table(table) {
            return "(votes)".to_owned();
        }
        let known = self.schema.as_ref().and_then(|schema| schema.table(table));
        known.map_or_else(|| table.to_string(), |table| format!("{}.{}", table.keyspace, table.name))
    }

    fn stats(&self, global: &Global) -> Verdict {
        let (mut rows, mut shown, mut verdict) = (Vec::new(), Vec::new(), Verdict::Ok);
        for files in &self.found {
            let sstable = match files.open(&*self.disk) {
                Ok(sstable) => sstable,
                Err(error) => {
                    errln!("{error}");
                    verdict = Verdict::Error;
                    continue;
                }
            };
            let (table, statistics) = (self.name_of(sstable.meta().table), sstable.statistics());
            let newest = statistics.highest_timestamp().map(date);
            let (partitions, live_rows) = (statistics.partitions, statistics.rows);
            let (bytes, plain_bytes) = (sstable.meta().data_bytes, statistics.plain_bytes);
            rows.push(vec![
                files.file.to_string(),
                table.clone(),
                print::count(partitions),
                print::count(live_rows),
                print::bytes(bytes),
                print::bytes(plain_bytes),
                newest.clone().unwrap_or("-".into()),
            ]);
            shown.push(json!({
                "sstable": files.file.to_string(), "table": table, "partitions": partitions, "rows": live_rows,
                "cells": statistics.cells, "data_bytes": bytes, "plain_bytes": plain_bytes, "newest": newest,
            }));
        }
        match global.output {
            Output::Json => outln!("{}", json!({ "sstables": shown })),
            Output::Human => {
                let headers = ["SSTABLE", "TABLE", "PARTITIONS", "ROWS", "DATA", "UNCOMPRESSED", "NEWEST"];
                outln!("{}", print::table(&headers, rows));
            }
        }
        verdict
    }

    fn verify(&self, global: &Global) -> Result<Verdict, Refusal> {
        let mut damaged = Vec::new();
        for files in &self.found {
            if let Err(error) = files.verify(&*self.disk) {
                errln!("{error}");
                damaged.push(json!({ "sstable": files.file.to_string(), "why": error.to_string() }));
            }
        }
        let lost = offline::damaged_ranges(&*self.disk)?;
        lost.iter().for_each(|(_, range)| errln!("{range}"));
        let (count, bad) = (self.found.len(), damaged.len());
        let is_whole = bad == 0 && lost.is_empty();
        match global.output {
            Output::Json => {
                let file =
                    |range: &DamagedRange| json!({ "sstable": range.block.file.to_string(), "why": range.to_string() });
                let lost: Vec<_> = lost.iter().map(|(_, range)| file(range)).collect();
                outln!("{}", json!({ "sstables": count, "damaged": damaged, "lost_blocks": lost }));
            }
            Output::Human if is_whole => outln!("every byte is as it was written; SSTables: {count}"),
            Output::Human => outln!("damaged SSTables: {bad} of {count}; lost blocks of earlier ones: {}", lost.len()),
        }
        Ok(if is_whole { Verdict::Ok } else { Verdict::Error })
    }

    /// The table that is to be dumped.
    fn table(&self, wanted: Option<&str>) -> Result<TableId, Failure> {
        let tables = self.found.iter().filter_map(|files| Some(files.meta?.table));
        let tables: BTreeSet<TableId> =
            tables.filter(|table| *table != idempotency::TABLE && !kula_storage::votes::is_table(*table)).collect();
        let names: BTreeMap<String, TableId> = tables.iter().map(|table| (self.name_of(*table), *table)).collect();
        let known = || names.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        match (wanted, &names.values().collect::<Vec<_>>()[..]) {
            (None, [only]) => Ok(**only),
            (None, _) => Err(Failure::Usage(format!("say which table, as in -t: {}", known()))),
            (Some(name), _) => {
                let by_id = tables.iter().find(|table| table.to_string() == name);
                let found = names.get(name).or(by_id).copied();
                found.ok_or_else(|| Failure::Usage(format!("there is no data of {name}; there is: {}", known())))
            }
        }
    }

    fn dump(&self, wanted: &Dump) -> Result<Verdict, Refusal> {
        let id = self.table(wanted.table.as_deref())?;
        let mut shards: BTreeMap<u16, Vec<Sstable>> = BTreeMap::new();
        for files in self.found.iter().filter(|files| files.meta.is_none_or(|meta| meta.table == id)) {
            let sstable = files.open(&*self.disk).map_err(|error| unreadable(files.shard, id, &error))?;
            shards.entry(files.shard).or_default().push(sstable);
        }
        let known = self.schema.as_ref().and_then(|schema| schema.table(id)).cloned();
        let is_known = known.is_some();
        let table = known.unwrap_or_else(|| {
            let is_causal = shards.values().flatten().any(Sstable::has_causal);
            Arc::new(Table::unnamed(id, if is_causal { TableKind::Causal } else { TableKind::Lww }))
        });
        let mut records = Records {
            table: &table,
            name: self.name_of(id),
            newest: wanted.newest,
            now: SystemClock::new().wall(),
            writer: match is_known && row::holds_rows(&table) {
                true => Writer::of_rows(Format::Jsonl),
                false => Writer::new(Format::Jsonl, None),
            },
            is_known,
            output: BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, Stdout),
            buffer: Vec::new(),
            written: 0,
        };
        for (shard, sstables) in &shards {
            for scanned in offline::scan(*shard, id, sstables) {
                let (key, partition) = scanned?;
                if !records.add(&key, &partition)? {
                    // The reader of the output has closed it, as `head` does.
                    return Ok(Verdict::Ok);
                }
            }
        }
        records.finish();
        // The readable partitions were written first.
        match offline::damaged_ranges(&*self.disk)?.iter().find(|(_, range)| range.table == id) {
            Some((shard, range)) => Err(range.error(*shard).into()),
            None => Ok(Verdict::Ok),
        }
    }
}

fn unreadable(shard: u16, table: TableId, error: &SstableError) -> StorageError {
    StorageError::Damaged { shard, table, file: error.damaged_file(), what: error.to_string().into() }
}

/// Writes what a reader of the table would see.
struct Records<'a, W: Write> {
    table: &'a Table,
    name: String,
    /// Whether `table` comes from a schema. Otherwise it is a guess, which holds for a table with one value a key.
    is_known: bool,
    newest: bool,
    now: Timestamp,
    writer: Writer,
    output: W,
    buffer: Vec<u8>,
    written: u64,
}

impl<W: Write> Records<'_, W> {
    /// Returns false once nobody reads any more.
    fn add(&mut self, key: &DecoratedKey, partition: &kula_lattice::Partition) -> Result<bool, Failure> {
        let (partition_key, key) = (&key.key, key.key.as_bytes());
        let damaged = |error: PresentError| {
            let key = shortened(&String::from_utf8_lossy(key));
            anyhow::anyhow!("the value of {key} in {} is damaged: {error}", self.name)
        };
        if self.table.kind.is_typed() {
            let shown = shown_cell(partition_key, partition, self.table, self.now, false).ok_or(PresentError::Row);
            let Shown::One(value) = shown.map_err(damaged)?.found else { return Ok(true) };
            // The form of a record that `kula import` takes.
            let record = [format!("{{\"{}\":", self.table.kind).as_bytes(), &value.value, b"}"].concat();
            return self.write(key, Value { value: record.into(), ..value }, Vec::new());
        }
        if !self.is_known && !row::is_one_value(partition, self.table) {
            let why = "has columns, whose names and types are in the schema: name a whole snapshot or data directory";
            return Err(Failure::Usage(format!("the table {} {why}", self.name)));
        }
        if self.is_known && row::holds_rows(self.table) {
            for row in row::rows(partition_key, partition, self.table, self.now).map_err(damaged)? {
                if !self.write(key, row, Vec::new())? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        match present(partition, self.table, self.now, self.newest).map_err(damaged)?.found {
            Shown::Nothing => Ok(true),
            Shown::One(value) => self.write(key, value, Vec::new()),
            Shown::Siblings { siblings, more } => match newest_first(siblings) {
                Some((newest, siblings)) if more == 0 => self.write(key, newest, siblings),
                Some(_) | None => Err(self.unfit(key, Unrepresentable::SiblingsTooLarge)),
            },
        }
    }

    fn unfit(&self, key: &[u8], unfit: Unrepresentable) -> Failure {
        TransferError::unfit(key, self.name.clone(), Format::Jsonl, unfit).into()
    }

    /// Writes one record. Returns false once nobody reads any more.
    fn write(&mut self, key: &[u8], newest: Value, siblings: Vec<Value>) -> Result<bool, Failure> {
        let siblings: Vec<Sibling> = siblings.into_iter().map(sibling_of).collect();
        let Sibling { value, content_type, expires } = sibling_of(newest);
        let stored = Stored { key, value: &value, content_type: &content_type, expires, siblings: &siblings };
        self.buffer.clear();
        self.writer.write(stored, &mut self.buffer).map_err(|unfit| self.unfit(key, unfit))?;
        self.written += 1;
        // `streams` keeps the failure, which is judged when the command has ended.
        Ok(self.output.write_all(&self.buffer).is_ok() || streams::is_read())
    }

    fn finish(mut self) {
        if self.output.flush().is_ok() {
            errln!("{} records of {}", print::count(self.written), self.name);
        }
    }
}

/// The newest value and the others.
fn newest_first(siblings: Vec<kula_kv::Sibling>) -> Option<(Value, Vec<Value>)> {
    let mut values: Vec<Value> = siblings.into_iter().map(|sibling| sibling.value).collect();
    values.sort_by_key(|value| value.written);
    Some((values.pop()?, values))
}

fn sibling_of(Value { value, content_type, written: _, expires }: Value) -> Sibling {
    let content_type = content_type.map_or("application/octet-stream".into(), Into::into);
    Sibling { value: value.to_vec(), content_type, expires }
}

fn date(at: Timestamp) -> String {
    const YEAR_10000_MICROS: u64 = 253_402_300_800_000_000;
    // A client's timestamp need not be a date.
    let Ok(micros @ ..YEAR_10000_MICROS) = u64::try_from(at.micros()) else { return at.micros().to_string() };
    let at = std::time::UNIX_EPOCH + std::time::Duration::from_micros(micros);
    humantime::format_rfc3339_seconds(at).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use kula_disk::SimDisk;
    use kula_lattice::{Cell, CellId, Join, Partition};
    use kula_records::Reader;
    use kula_storage::engine::{
        BlockId, Manifest,
        sstable::{FileId, TokenSpan},
    };
    use kula_types::{Actor, ClusteringKey, Dot, Key, PartitionKey, Token};

    #[test]
    fn a_directory_with_lost_blocks_is_not_called_whole() {
        let disk = SimDisk::new(1);
        disk.create_dir("shard-000").unwrap();
        let files = Files { disk: Arc::new(disk.clone()), found: Vec::new(), schema: None };
        let global = crate::cli::Arguments::parse_from(["kula", "sstable", "verify", "."]).global;
        let range = DamagedRange {
            block: BlockId { file: FileId([1; 16]), offset: 48 },
            table: TableId([2; 16]),
            tokens: TokenSpan { first: Token(1), last: Token(2) },
            highest: None,
        };
        let mut manifest = Manifest::new(0);
        manifest.write(&disk).unwrap();
        assert!(matches!(files.verify(&global), Ok(Verdict::Ok)));
        manifest.damaged.push(range);
        manifest.write(&disk).unwrap();
        assert!(matches!(files.verify(&global), Ok(Verdict::Error)));
        disk.truncate("shard-000/manifest", 9).unwrap();
        assert!(matches!(files.verify(&global), Err(Refusal::Storage(StorageError::ManifestDamaged { .. }))));
    }

    #[test]
    fn what_is_dumped_is_read_by_an_import_and_expires_at_its_time() {
        let table = Table::unnamed(TableId([1; 16]), TableKind::Lww);
        let key = Key::of(Timestamp::from_micros(5).unwrap(), Dot::new(Actor(1), 0, 1).unwrap());
        let expiring = |micros| {
            let expires = Timestamp::from_micros(micros).ok();
            let column = |column, text: &'static str| {
                let cell = Cell::put(key, expires, text.into());
                Partition::of_cell(ClusteringKey::default(), CellId::simple(column), cell)
            };
            let mut partition = column(table.value_column(), r#"{"milk":1}"#);
            partition.join(column(table.content_type_column().unwrap(), "application/json"));
            partition
        };
        let mut records = Records {
            table: &table,
            name: "shop.orders".into(),
            is_known: false,
            newest: false,
            now: Timestamp::from_micros(10).unwrap(),
            writer: Writer::new(Format::Jsonl, None),
            output: Vec::new(),
            buffer: Vec::new(),
            written: 0,
        };
        let place = DecoratedKey::new(Token(1), PartitionKey::copy_from(b"cart:42"));
        assert!(records.add(&place, &expiring(11)).unwrap());
        // A deleted key is none, and neither is one that has expired.
        assert!(records.add(&place, &Partition::default()).unwrap());
        assert!(records.add(&place, &expiring(9)).unwrap());
        // Without a schema, cells of other columns are not passed over in silence.
        let other = Cell::put(key, None, "x".into());
        let other = Partition::of_cell(ClusteringKey::default(), CellId::simple(kula_types::ColumnId(7)), other);
        assert!(records.add(&place, &other).unwrap_err().to_string().contains("has columns"));
        assert_eq!(records.written, 1);
        let mut reader = Reader::new(&records.output[..], Format::Jsonl, None);
        let record = reader.next_record().unwrap().unwrap();
        assert_eq!((&record.key[..], &record.value[..]), (&b"cart:42"[..], &br#"{"milk":1}"#[..]));
        assert_eq!(record.expires, Timestamp::from_micros(11).ok());
        assert!(reader.next_record().unwrap().is_none());
    }

    #[test]
    fn a_timestamp_that_is_no_date_is_shown_as_its_number() {
        let shown = [-5, 5, i64::MAX].map(|micros| date(Timestamp::from_micros(micros).unwrap()));
        assert_eq!(shown, ["-5", "1970-01-01T00:00:00Z", "9223372036854775807"]);
    }
}

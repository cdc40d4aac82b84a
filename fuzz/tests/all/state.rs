//! State files: the frame, as found and with its checksum made right again; and what storage keeps in such frames, the
//! manifest and the identity.
//!
//! Promise: P19

use crate::{
    files::{get, put},
    input::Input,
    meter::Meter,
    target,
};
use bytes::Bytes;
use kula_clock::{PeerAge, StoredAges};
use kula_disk::{
    Disk, SimDisk,
    atomic::{Format, mend, read_atomic, write_atomic},
    journal::{self, Journal},
    log::Position,
};
use kula_storage::{
    IdentityFile,
    engine::{
        BlockId, DamagedRange, Manifest, PartitionFence,
        sstable::{FileId, SstableMeta, TokenSpan},
    },
};
use kula_testkit::Random;
use kula_types::{ClusterId, DirectoryAge, NodeId, TableId, Timestamp, Token};
use std::sync::{Arc, LazyLock};

const ANY: Format = Format { magic: *b"KulaFuzz", version: 3 };
const MANIFEST: Format = Format { magic: *b"KULAMANI", version: 1 };
/// With damaged ranges.
const MANIFEST_2: Format = Format { version: 2, ..MANIFEST };
/// With the generation of the last purge.
const MANIFEST_3: Format = Format { version: 3, ..MANIFEST };
const MANIFEST_FILE: &str = "shard-000/manifest";
const IDENTITY: Format = Format { magic: *b"KULAIDEN", version: 2 };
/// The file is read whole, once, and the payload split off it; a decoder's vectors double. The rest of it is what the
/// simulated disk keeps of each call.
const FACTOR: usize = 4;

fn state_files() -> Vec<Bytes> {
    let mut random = Random::new(5);
    let payloads = [0, 1, 2, 30, 100, 4_000, 20_000].map(|length| (0..length).map(|_| random.next() as u8).collect());
    let written = |payload: Vec<u8>| {
        let disk = SimDisk::new(1);
        write_atomic(&disk, "state", ANY, &payload).unwrap();
        get(&disk, "state")
    };
    payloads.map(written).into()
}

/// `docs/format/state-file.md`: a length and a checksum that fit the bytes.
fn framed(bytes: &[u8]) -> Vec<u8> {
    let mut file = bytes.to_vec();
    if let Some(length) = file.len().checked_sub(24) {
        file[16..24].copy_from_slice(&(length as u64).to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&file[..12]), &file[16..]);
        file[12..16].copy_from_slice(&crc.to_le_bytes());
    }
    file
}

fn state_file(file: &[u8], meter: &Meter) -> bool {
    let disk = SimDisk::new(1);
    put(&disk, "state", file);
    let Ok(payload) = meter.bounded(file.len(), FACTOR, || read_atomic(&disk, "state", ANY)) else { return false };
    let payload = payload.unwrap();
    let copies = [file, &file[file.len() / 2..]].map(|copy| copy.get(24..).unwrap_or_default());
    assert!(copies.iter().any(|copy| copy.starts_with(&payload)));
    mend(&disk, "state").unwrap();
    let mended = get(&disk, "state");
    write_atomic(&disk, "state", ANY, &payload).unwrap();
    assert_eq!(get(&disk, "state"), mended, "a mended state file is what a write makes");
    true
}

fn as_found(input: &Input, meter: &Meter) -> bool {
    state_file(&input.bytes, meter)
}

fn reframed(input: &Input, meter: &Meter) -> bool {
    state_file(&framed(&input.bytes), meter)
}

/// A disk with one state file, its frame whole.
fn holding(name: &str, format: Format, payload: &[u8]) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.create_dir("shard-000").unwrap();
    write_atomic(&disk, name, format, payload).unwrap();
    disk
}

/// A manifest's payload, as it is written.
fn payload_of(manifest: &Manifest) -> Bytes {
    let disk = SimDisk::new(1);
    disk.create_dir("shard-000").unwrap();
    manifest.write(&disk).unwrap();
    let format = match manifest.purged_through {
        Some(_) => MANIFEST_3,
        None if manifest.damaged.is_empty() => MANIFEST,
        None => MANIFEST_2,
    };
    Bytes::from(read_atomic(&disk, MANIFEST_FILE, format).unwrap().unwrap())
}

fn manifests(ranges: u8, purged_through: Option<u64>) -> Vec<Bytes> {
    let mut random = Random::new(6);
    let range = |number: u8| DamagedRange {
        block: BlockId { file: FileId([number; 16]), offset: 48 },
        table: TableId([number; 16]),
        tokens: TokenSpan { first: Token(i64::from(number)), last: Token::MAX },
        highest: Timestamp::from_micros(number.into()).ok().filter(|_| number != 1),
    };
    let sizes = [(0, 0), (1, 0), (3, 0), (40, 0), (0, 2), (2, 30), (200, 1)];
    let manifest = |(tables, fences)| {
        let mut meta = || {
            let tokens = [random.next() as i64, random.next() as i64];
            SstableMeta {
                file: FileId([random.next() as u8; 16]),
                generation: random.next(),
                table: TableId([random.next() as u8; 16]),
                data_bytes: random.next() >> 20,
                index_bytes: random.next() >> 30,
                filter_bytes: random.next() >> 40,
                statistics_bytes: 300,
                statistics_crc: random.next() as u32,
                first: Token(tokens[0].min(tokens[1])),
                last: Token(tokens[0].max(tokens[1])),
            }
        };
        Manifest {
            shard: 0,
            generation: 9,
            flushed: Position { segment: 4, offset: 8_192 },
            tables: (0..tables).map(|_| meta()).collect(),
            fences: (0..fences).map(|partition| PartitionFence { partition, fence: 2, done: 1 }).collect(),
            damaged: (0..ranges).map(range).collect(),
            purged_through,
        }
    };
    sizes.map(manifest).iter().map(payload_of).collect()
}

fn manifest(input: &Input, meter: &Meter) -> bool {
    manifest_of(MANIFEST, input, meter)
}

fn damaged_manifest(input: &Input, meter: &Meter) -> bool {
    manifest_of(MANIFEST_2, input, meter)
}

fn purged_manifests() -> Vec<Bytes> {
    [manifests(0, Some(7)), manifests(3, Some(7))].concat()
}

fn purged_manifest(input: &Input, meter: &Meter) -> bool {
    manifest_of(MANIFEST_3, input, meter)
}

fn manifest_of(format: Format, input: &Input, meter: &Meter) -> bool {
    let disk = holding(MANIFEST_FILE, format, &input.bytes);
    let Ok(manifest) = meter.bounded(input.bytes.len(), FACTOR, || Manifest::read(&disk, 0)) else { return false };
    assert_eq!(payload_of(&manifest.unwrap()), input.bytes, "a manifest has one form");
    true
}

fn journals() -> Vec<Bytes> {
    let written = |records: u8| {
        let (disk, mut journal) = (SimDisk::new(1), Journal::new("state", ANY));
        (0..=records).for_each(|number| journal.write(&disk, &[number; 90], || vec![7; 30]).unwrap());
        get(&disk, "state")
    };
    [0, 1, 5, 41].map(written).into()
}

fn journal_file(input: &Input, meter: &Meter) -> bool {
    let disk = SimDisk::new(1);
    put(&disk, "state", &input.bytes);
    let read = || journal::read(&disk, "state", ANY, ANY.version);
    let Ok(found) = meter.bounded(input.bytes.len(), FACTOR, read) else { return false };
    mend(&disk, "state").unwrap();
    assert_eq!((read(), mend(&disk, "state")), (Ok(found), Ok(false)));
    true
}

/// Edits of generation 10 that remove an SSTable, and have the SSTables and damaged ranges of a manifest without fences.
fn manifest_edits() -> Vec<Bytes> {
    let edit = |flags: u8, manifest: &Bytes| {
        Bytes::from(
            [&10_u64.to_le_bytes()[..], &manifest[10..22], &[flags, 1, 0, 0, 0], &[7; 16], &manifest[26..]].concat(),
        )
    };
    (0..4_u8).flat_map(|flags| manifests(flags & 2, None).into_iter().take(3).map(move |it| edit(flags, &it))).collect()
}

fn manifest_edit(input: &Input, meter: &Meter) -> bool {
    static CHECKPOINT: LazyLock<Bytes> = LazyLock::new(|| manifests(0, None).swap_remove(1));
    let (disk, mut journal) = (holding(MANIFEST_FILE, MANIFEST, &[]), Journal::new(MANIFEST_FILE, MANIFEST));
    journal.checkpoint(&disk, &CHECKPOINT).unwrap();
    if !journal.append(&disk, &input.bytes).unwrap() {
        return false;
    }
    let Ok(Some(manifest)) = meter.bounded(input.bytes.len(), FACTOR, || Manifest::read(&disk, 0)) else {
        return false;
    };
    assert_eq!(manifest.generation, 10);
    manifest.write(&disk).unwrap();
    assert_eq!(Manifest::read(&disk, 0).unwrap(), Some(manifest));
    true
}

fn identities() -> Vec<Bytes> {
    let identity = |shards, bound, leased: Option<i64>| {
        let disk = SimDisk::new(u64::from(shards));
        let mut file = IdentityFile::open_or_create(Arc::new(disk.clone()), Some(shards)).unwrap();
        if bound {
            file.bind_cluster(ClusterId(uuid::Uuid::from_u128(77))).unwrap();
        }
        if let Some(micros) = leased {
            let age = DirectoryAge { losses_accepted: 1, renewals: micros.unsigned_abs() };
            let peer = |number: u128| (NodeId(uuid::Uuid::from_u128(number)), PeerAge { boot: 7, age });
            let ages = StoredAges { own: age, peers: (0..shards.into()).map(peer).collect() };
            file.renew(Timestamp::from_micros(micros).ok(), ages).unwrap();
        }
        Bytes::from(read_atomic(&disk, "identity", IDENTITY).unwrap().unwrap())
    };
    vec![identity(1, false, None), identity(2, true, Some(5)), identity(64, true, Some(i64::MAX))]
}

fn identity(input: &Input, meter: &Meter) -> bool {
    let disk = holding("identity", IDENTITY, &input.bytes);
    let shared: Arc<SimDisk> = Arc::new(disk.clone());
    let opened = meter.bounded(input.bytes.len(), FACTOR, || IdentityFile::open_or_create(shared.clone(), None));
    let Ok(mut file) = opened else { return false };
    let (found, ages) = (file.identity(), file.ages().clone());
    file.renew(Some(Timestamp::MAX), ages.clone()).unwrap();
    drop(file);
    let again = IdentityFile::open_or_create(shared, Some(found.shards)).unwrap();
    assert_eq!(again.identity(), kula_storage::Identity { lease: Some(Timestamp::MAX), ..found });
    assert_eq!(again.ages(), &ages);
    true
}

target!(a_state_file_of_any_bytes, 4, state_files(), as_found);
target!(a_state_file_of_any_bytes_with_a_right_checksum, 4, state_files(), reframed);
target!(a_manifest_of_any_bytes, 4, manifests(0, None), manifest);
target!(a_manifest_with_damaged_ranges_of_any_bytes, 4, manifests(3, None), damaged_manifest);
target!(a_manifest_after_a_purge_of_any_bytes, 4, purged_manifests(), purged_manifest);
target!(a_state_file_with_a_journal_of_any_bytes, 4, journals(), journal_file);
target!(an_edit_of_a_manifest_of_any_bytes, 4, manifest_edits(), manifest_edit);
target!(an_identity_of_any_bytes, 4, identities(), identity);

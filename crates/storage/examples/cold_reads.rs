//! Gets through the actors from a disk whose reads take 1 ms each, with four readers and with the default pool.
//!
//! `cargo run --release -p kula-storage --example cold_reads`. The disk is simulated in memory, and nothing is cached.

use bytes::Bytes;
use kula_actor::{ActorThread, Backoff, Intensity, Registry, Reply, Strategy, Supervisor};
use kula_clock::SystemClock;
use kula_disk::{Access, Disk, DiskError, DiskLock, File, SimDisk, Space, log::Loss};
use kula_lattice::{Cell, CellId, Mutation, Partition, Slice, SliceLimit};
use kula_storage::{ShardRead, ShardReads, StorageConfig, StorageHandles, StorageThreads, limits, open, spawn};
use kula_testkit::Random;
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, Timestamp, Token};
use std::{error::Error, sync::Arc, time::Duration};
use tokio::time::Instant;

const TABLE: TableId = TableId([1; 16]);
const KEYS: usize = 100_000;
const CLIENTS: u64 = 128;
const SECONDS: u64 = 3;
const READ_TIME: Duration = Duration::from_millis(1);

type Outcome<T> = Result<T, Box<dyn Error>>;

struct SlowDisk(SimDisk);

#[derive(Debug)]
struct SlowFile(Box<dyn File>);

macro_rules! delegate {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> Result<$result, DiskError> {
            self.0.$name($($argument),*)
        }
    )*};
}

impl Disk for SlowDisk {
    fn open_pooled(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        Ok(Box::new(SlowFile(self.0.open_pooled(name)?)))
    }

    delegate! {
        create(name: &str) -> Box<dyn File>;
        open(name: &str, access: Access) -> Box<dyn File>;
        rename(from: &str, to: &str) -> ();
        exchange(one: &str, other: &str) -> ();
        link(from: &str, to: &str) -> ();
        unlink(name: &str) -> ();
        create_dir(name: &str) -> ();
        remove_dir(name: &str) -> ();
        sync_dir(name: &str) -> ();
        list(dir: &str) -> Vec<String>;
        exists(name: &str) -> bool;
        space() -> Space;
        lock(name: &str) -> Box<dyn DiskLock>;
        salt() -> u64;
    }
}

impl File for SlowFile {
    fn name(&self) -> &str {
        self.0.name()
    }

    #[allow(clippy::disallowed_methods, reason = "the wait for the simulated device")]
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        std::thread::sleep(READ_TIME);
        self.0.read_at(buffer, offset)
    }

    fn read_cached_at(&self, _: &mut [u8], _: u64) -> Result<Option<usize>, DiskError> {
        Ok(None)
    }

    delegate! {
        write_at(bytes: &[u8], offset: u64) -> ();
        set_len(bytes: u64) -> ();
        allocate(bytes: u64) -> ();
        len() -> u64;
        sync_data() -> ();
        sync_all() -> ();
    }
}

fn key_of(number: usize) -> DecoratedKey {
    let token = Token(Random::new(number as u64).next().cast_signed());
    DecoratedKey::new(token, PartitionKey(format!("key-{number:010}").into()))
}

fn config() -> StorageConfig {
    // Room for the index, and for few blocks of data.
    StorageConfig { cache: 4 << 20, ..StorageConfig::default() }
}

fn loaded() -> Outcome<SimDisk> {
    let (disk, mut random) = (SimDisk::new(1), Random::new(1));
    let mut engine = open(Arc::new(disk.clone()), &config(), &SystemClock::new(), Loss::Refuse)?.engine;
    let mut put = |number: usize| -> Outcome<(Mutation, Bytes)> {
        let (DecoratedKey { token, key }, mid) = (key_of(number), Dot::new(Actor(1), 0, number as u64 + 1)?);
        let value = (0..128).flat_map(|_| random.next().to_le_bytes()).collect();
        let cell = Cell::put(Key::of(Timestamp::from_micros(1)?, mid), None, value);
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        let mutation = Mutation { table: TABLE, token, key, mid, previous: 0, delta };
        Ok((mutation.clone(), mutation.encode()))
    };
    for first in (0..KEYS).step_by(1_000) {
        engine.apply((first..first + 1_000).map(&mut put).collect::<Outcome<_>>()?)?;
    }
    (0..engine.sharding.shards()).try_for_each(|shard| engine.flush(shard).map(drop))?;
    Ok(disk)
}

async fn client(handles: &StorageHandles, seed: u64, until: Instant) -> Outcome<u64> {
    let (mut random, mut count) = (Random::new(seed), 0);
    while Instant::now() < until {
        let (key, (reply, answer)) = (key_of(random.below(KEYS)), Reply::pair());
        let shard = &handles.shards[handles.shard_of(key.token)];
        let op = ShardRead::new(TABLE, key, Slice::all(), SliceLimit::NONE, reply);
        shard.tell(ShardReads::new(vec![op]))?;
        count += answer.await??.partition.rows.len() as u64;
    }
    Ok(count)
}

fn gets_per_second(disk: &SimDisk, readers: usize) -> Outcome<u64> {
    let opened = open(Arc::new(SlowDisk(disk.clone())), &config(), &SystemClock::new(), Loss::Refuse)?;
    actix_rt::System::new().block_on(async {
        let log = slog::Logger::root(slog::Discard, slog::o!());
        let thread = || ActorThread::Arbiter(actix_rt::Arbiter::new().handle());
        let threads = StorageThreads {
            shards: opened.engine.shards.iter().map(|_| thread()).collect(),
            commit_log: thread(),
            flush: thread(),
            compaction: thread(),
            readers: (0..readers).map(|_| thread()).collect(),
            identity: thread(),
        };
        let (handles, children) = spawn(opened, &Registry::new(), threads, Arc::new(SystemClock::new()), &log);
        let mut tree = Supervisor::new("storage", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        children.into_iter().for_each(|child| tree.add(child));
        let mut counts = Ok(Vec::new());
        let until = Instant::now() + Duration::from_secs(SECONDS);
        let clients = futures::future::try_join_all((0..CLIENTS).map(|seed| client(&handles, seed, until)));
        tree.run(async { counts = clients.await }).await?;
        Ok(counts?.into_iter().sum::<u64>() / SECONDS)
    })
}

fn main() -> Outcome<()> {
    let cores = std::thread::available_parallelism()?.get();
    let pool = config().pools(cores, cores).read;
    for _ in 0..3 {
        let (few, many) = (gets_per_second(&loaded()?, limits::READERS)?, gets_per_second(&loaded()?, pool)?);
        let ratio = many as f64 / few as f64;
        println!("{} readers: {few} gets/s; {pool} readers: {many} gets/s; {ratio:.1} times", limits::READERS);
    }
    Ok(())
}

//! The setting `node.memory`, and the shares of it that the parts of a node get by default (`docs/internals/memory.md`).

use super::{ConfigError, Loaded};

use kula_resources::{Memory, MemoryPlan};
use std::path::{Path, PathBuf};

/// Memtables, the cache and requests get an eighth each. The other accounts and the process have the rest.
const SHARE: u64 = 8;
/// Bloom filters may grow to a quarter. They count towards the cache until they fill most of it.
const FILTERS_SHARE: u64 = 4;
/// Largest share of the memtables. The commit log has them flushed before they are much larger.
const MEMTABLES_MAX: u64 = 2 << 30;
/// Memory for each default reader thread, whose allocator keeps a few of the largest blocks that it has read.
const BYTES_PER_READER: u64 = 64 << 20;
/// Memory for each default HTTP connection. The library buffers up to an eighth of that while a body waits.
const BYTES_PER_CONNECTION: u64 = 2 << 20;
/// Least memory of the open requests, whatever `coordinator.memory` says: one large read must leave room for others.
const COORDINATOR_BYTES_MIN: u64 = 25 << 20;
/// Most that the open requests of one thread borrow. More would mean that the replicas have stalled.
const COORDINATOR_BYTES_PER_THREAD: u64 = 160 << 20;
/// Memory of an idle process, and room for a few requests.
const BASE: u64 = 192 << 20;
const MEMORY_MIN: u64 = 256 << 20;

impl Loaded {
    /// The configuration on a machine with this much memory. Sizes and pools that the user has set stay.
    pub fn fitted(mut self, machine_bytes: u64) -> Loaded {
        let memory = *self.config.node.memory.get_or_insert(machine_bytes.max(MEMORY_MIN));
        (self.config.storage.memtable_heap, self.config.storage.cache) = self.shares(memory);
        self.config.storage.filters.get_or_insert(memory / FILTERS_SHARE);
        let of_threads = COORDINATOR_BYTES_PER_THREAD * self.config.coordinators() as u64;
        self.config.coordinator.memory.get_or_insert((memory / SHARE).min(of_threads));
        crate::descriptors::fit_pools(&mut self.config);
        let readers_max = usize::try_from(memory / BYTES_PER_READER).unwrap_or(usize::MAX);
        let readers = self.config.storage.pools(self.config.node.threads, 1).read;
        self.config.storage.read_threads.get_or_insert(readers.min(readers_max));
        self
    }

    /// The accounts of a node with this configuration. They have only their fixed limits unless it is `fitted`.
    pub(crate) fn memory(&self) -> Memory {
        self.memory_plan().as_ref().map_or_else(Memory::default, Memory::new)
    }

    fn memory_plan(&self) -> Option<MemoryPlan> {
        let (storage, bytes) = (&self.config.storage, |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX));
        // Blocks keep a quarter of the cache however large the filters grow.
        let cache = storage.cache.max(storage.filters?.saturating_add(storage.cache / 4));
        Some(MemoryPlan {
            total: bytes(self.config.node.memory?),
            storage: bytes(storage.memtable_heap.saturating_add(cache)),
            coordinator: bytes(self.config.coordinator.memory?.max(COORDINATOR_BYTES_MIN)),
            is_coordinator_set: self.origins.contains_key("coordinator.memory"),
        })
    }

    /// Most HTTP connections without a setting. Only a stated `node.memory` lowers them, so that an upgrade refuses no client.
    pub(crate) fn http_connections_max(&self) -> usize {
        let stated = self.config.node.memory.filter(|_| self.origins.contains_key("node.memory"));
        stated.and_then(|memory| usize::try_from(memory / BYTES_PER_CONNECTION).ok()).unwrap_or(usize::MAX)
    }

    /// Most HTTP connections of one client, which by default leaves half of those that memory allows to others.
    pub(crate) fn http_connections_per_client(&self) -> usize {
        let listen = &self.config.listen;
        let is_set = listen.http_connections.is_some() || self.origins.contains_key("listen.connections_per_client");
        listen.connections_per_client.min(if is_set { usize::MAX } else { self.http_connections_max() / 2 })
    }

    /// Refuses a stated `node.memory` that the machine lacks. A machine reports a little less than it is sold with.
    pub(crate) fn check_machine(&self, machine_bytes: u64) -> Result<(), ConfigError> {
        let Some(memory) = self.config.node.memory.filter(|memory| memory - memory / SHARE > machine_bytes) else {
            return Ok(());
        };
        let why =
            format!("{} MiB are more than the {} MiB of this machine or cgroup", memory >> 20, machine_bytes >> 20);
        Err(ConfigError::Value { at: "node.memory".into(), shown: String::new(), why })
    }

    /// Only a stated `node.memory` refuses a start, so that a node that ran before an upgrade still starts.
    pub(super) fn check_memory(&self) -> Result<(), ConfigError> {
        let Some(memory) = self.config.node.memory else { return Ok(()) };
        let (memtables, cache) = self.shares(memory);
        let (filters, requests) =
            (self.config.storage.filters.unwrap_or(0), self.config.coordinator.memory.unwrap_or(0));
        let needed = [memtables, cache.max(filters), requests].into_iter().fold(BASE, u64::saturating_add);
        let refusal = |why| Err(ConfigError::Value { at: "node.memory".into(), shown: String::new(), why });
        if memory < MEMORY_MIN {
            return refusal(format!(
                "{} MiB are too few: a node needs at least {} MiB",
                memory >> 20,
                MEMORY_MIN >> 20
            ));
        }
        if needed <= memory {
            return Ok(());
        }
        let [memory, base, memtables, cache] = [memory, BASE, memtables, cache].map(|bytes| bytes >> 20);
        let stated = [("storage.filters", filters), ("coordinator.memory", requests)]
            .into_iter()
            .filter(|(_, bytes)| *bytes > 0);
        let stated: String = stated.map(|(key, bytes)| format!(", {} MiB for {key}", bytes >> 20)).collect();
        refusal(format!(
            "{memory} MiB are too few: a node needs {base} MiB{stated}, {memtables} MiB for storage.memtable_heap and {cache} MiB for storage.cache"
        ))
    }

    /// Bytes of the memtables and of the cache.
    fn shares(&self, memory: u64) -> (u64, u64) {
        let given_or = |key: &str, given, share| if self.origins.contains_key(key) { given } else { share };
        let (storage, share) = (&self.config.storage, memory / SHARE);
        (
            given_or("storage.memtable_heap", storage.memtable_heap, share.min(MEMTABLES_MAX)),
            given_or("storage.cache", storage.cache, share),
        )
    }
}

/// The memory of the machine, or the lowest limit of this process's control groups.
#[allow(clippy::disallowed_methods, reason = "the kernel's account of the process, not a file of the database")]
pub fn memory_bytes() -> u64 {
    let machine = rustix::system::sysinfo();
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = limit_files(&groups).filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok());
    limits.fold(machine.totalram.saturating_mul(machine.mem_unit.into()), u64::min)
}

/// The files with the limits of the groups in `/proc/self/cgroup` and of their ancestors, in version 1 or 2.
fn limit_files(groups: &str) -> impl Iterator<Item = PathBuf> {
    let places = groups.lines().filter_map(|line| match line.split_once(':')?.1.split_once(":/")? {
        // Above `memory.high`, which systemd's `MemoryHigh=` sets, the kernel throttles the process.
        ("", own) => Some(("/sys/fs/cgroup", own, &["memory.max", "memory.high"][..])),
        (controllers, own) => controllers.split(',').any(|it| it == "memory").then_some((
            "/sys/fs/cgroup/memory",
            own,
            &["memory.limit_in_bytes"][..],
        )),
    });
    places.flat_map(|(root, own, files)| {
        let groups = Path::new(own).ancestors().map(move |group| Path::new(root).join(group));
        groups.flat_map(move |group| files.iter().map(move |file| group.join(file)))
    })
}

#[cfg(test)]
mod tests {
    use crate::config::{Layers, load};

    #[test]
    fn the_limits_of_both_versions_of_control_groups_are_read() {
        let files = super::limit_files("5:cpu:/x\n4:memory:/pod\n0::/\n").map(|file| file.display().to_string());
        let expected =
            ["memory/pod/memory.limit_in_bytes", "memory/memory.limit_in_bytes", "memory.max", "memory.high"];
        assert_eq!(Vec::from_iter(files), expected.map(|file| format!("/sys/fs/cgroup/{file}")));
    }

    // Promise: P9
    #[test]
    fn full_accounts_fit_the_memory_from_256_mib_up_and_for_1_to_64_shards() {
        let sizes = (256..1_024).step_by(31).chain((10..21).map(|power| 1_usize << power));
        for (mib, shards) in sizes.flat_map(|mib| [1, 2, 7, 16, 64].map(|shards| (mib, shards))) {
            let flags = ["node.threads", "storage.shards"].map(|key| (key.to_string(), shards.to_string())).into();
            let loaded = load(&Layers { flags, ..Layers::default() }).unwrap().fitted((mib as u64) << 20);
            let (accounts, plan) = (loaded.memory().report(), loaded.memory_plan().unwrap());
            let most =
                |it: &kula_resources::AccountReport| if &*it.name == "pool" { it.bytes_max } else { it.guaranteed };
            let messages: usize = accounts.iter().map(most).sum();
            let all = plan.storage + kula_resources::limits::PROCESS_BYTES + 2 * messages;
            assert!(all <= mib << 20 && messages >= 27 << 20, "{mib} MiB, {shards} shards: {all}, {messages}");
            // Messages that go alone may use the half that is in no account, up to the size of which it has four copies.
            for bytes in [64, 16, 8, 4].map(|part| plan.message_bytes() / part) {
                let all = plan.storage + kula_resources::limits::PROCESS_BYTES + most_held(&loaded.memory(), bytes);
                assert!(all <= mib << 20, "{mib} MiB, {shards} shards, messages of {bytes} bytes: {all}");
            }
            let oversized = plan.message_bytes();
            assert_eq!(most_held(&loaded.memory(), oversized), 4 * oversized, "{mib} MiB, {shards} shards");
        }
    }

    /// The bytes that a node's accounts and three further ones take together, in messages of one size.
    fn most_held(memory: &kula_resources::Memory, bytes: usize) -> usize {
        let names = "cql/requests cql/pages cql/answers http/bodies http/answers coordinator coordinator/answers \
                     paxos/proposer paxos/acceptor transport/requests replica/answers storage/reads handoff a b c";
        let fill = |name| std::iter::from_fn(move || memory.open(name).take(bytes).ok());
        let grants = Vec::from_iter(names.split(' ').flat_map(fill));
        grants.iter().map(kula_resources::Grant::bytes).sum()
    }

    #[test]
    fn the_memory_that_is_set_for_coordinators_is_theirs_alone() {
        let flags =
            [("node.memory", "1GiB"), ("coordinator.memory", "400MiB")].map(|(a, b)| (a.into(), b.into())).into();
        let memory = load(&Layers { flags, ..Layers::default() }).unwrap().fitted(1 << 30).memory();
        assert_eq!([memory.coordinator.guaranteed(), memory.coordinator.bytes_max()], [400 << 20; 2]);
        assert!(memory.cql_answers.large_max() < 20 << 20);
        let flags = [("coordinator.memory".into(), "0".into())].into();
        let memory = load(&Layers { flags, ..Layers::default() }).unwrap().fitted(1 << 30).memory();
        assert_eq!(memory.coordinator.bytes_max(), 25 << 20);
    }

    fn mebibytes(flags: &[(&str, &str)], machine_mib: u64) -> Result<[u64; 2], String> {
        let flags = flags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let loaded = load(&Layers { flags, ..Layers::default() }).map_err(|error| error.to_string())?;
        let storage = loaded.fitted(machine_mib << 20).config.storage;
        Ok([storage.memtable_heap >> 20, storage.cache >> 20])
    }

    #[test]
    fn a_node_with_little_memory_has_fewer_readers() {
        let readers = |mib: u64| {
            let flags = vec![("node.threads".to_string(), "2".to_string())];
            load(&Layers { flags, ..Layers::default() }).unwrap().fitted(mib << 20).config.storage.read_threads
        };
        assert_eq!([100, 512, 8_192].map(readers), [4, 8, 32].map(Some));
    }

    #[test]
    fn only_a_stated_memory_lowers_the_http_connections() {
        let most = |flags| {
            let loaded = load(&Layers { flags, ..Layers::default() }).unwrap().fitted(512 << 20);
            (loaded.http_connections_max(), loaded.http_connections_per_client())
        };
        assert_eq!(
            [most(vec![("node.memory".into(), "512MiB".into())]), most(Vec::new())],
            [(256, 128), (usize::MAX, 256)]
        );
    }

    #[test]
    fn the_shares_follow_the_machine_unless_they_are_set_and_must_fit_a_stated_memory() {
        assert_eq!(
            [512, 2_048, 65_536].map(|mib| mebibytes(&[], mib).unwrap()),
            [[64, 64], [256, 256], [2_048, 8_192]]
        );
        assert_eq!(mebibytes(&[("node.memory", "8GiB"), ("storage.cache", "5MiB")], 512), Ok([1_024, 5]));
        assert_eq!(mebibytes(&[("storage.cache", "1GiB")], 512), Ok([64, 1_024]));
        let refusal = mebibytes(&[("node.memory", "512MiB"), ("storage.cache", "1GiB")], 512).unwrap_err();
        assert!(refusal.contains("512 MiB are too few") && refusal.contains("1024 MiB for storage.cache"), "{refusal}");
        assert!(mebibytes(&[("node.memory", "100MiB")], 512).is_err());
    }
}

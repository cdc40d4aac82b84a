# A node of `cargo xtask bench peers`. Storage has the new formats of 5.0.
cluster_name: peer
listen_address: __address__
rpc_address: __address__
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [ { seeds: "__seeds__" } ]
# Each node has all rows, so one token is enough, and all nodes can start at once.
num_tokens: 1
initial_token: "__token__"
auto_bootstrap: false
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: SimpleSnitch
commitlog_sync: __sync__
paxos_variant: v2
paxos_state_purging: repaired
storage_compatibility_mode: NONE
memtable: { configurations: { trie: { class_name: TrieMemtable }, default: { inherits: trie } } }
memtable_allocation_type: offheap_objects
sstable: { selected_format: bti }
default_compaction: { class_name: UnifiedCompactionStrategy, parameters: { scaling_parameters: T4 } }

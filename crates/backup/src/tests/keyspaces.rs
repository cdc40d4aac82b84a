//! Backups of six nodes in three racks, with a strict keyspace beside the sloppy `kv`, while some nodes are down.

use super::*;
use crate::{
    Anchor, ArchiveScope, Removal,
    lock::{Holder, Lock},
    order::table_members,
};
use kula_clock::Random;
use kula_lattice::Join;
use kula_schema::{TableDefinition, TableKind, TableOptions};
use kula_storage::engine::sstable::TokenSpan;
use kula_types::Name;

pub(super) const RACK: &[u128] = &[3, 6];

pub(super) struct Fleet {
    pub repository: Repository,
    pub ring: Ring,
    pub schema: Schema,
    pub anchor: Option<Anchor>,
}

fn named(name: &str) -> Name {
    name.parse().unwrap()
}

fn nth(number: i64) -> BackupName {
    BackupName::new(at(number * 1_000_000), TaskId(1))
}

impl Fleet {
    pub fn new(repository: Repository) -> Fleet {
        let nodes = (1..=6).map(|number| RingNode { rack: format!("r{}", number % 3), ..member(number, "dc1") });
        drop(Lock::take(&repository, Holder::Backup).unwrap());
        let ring = ring_of(nodes.collect(), 3, Mode::Sloppy);
        let mut fleet = Fleet { repository, ring, schema: Schema::first(), anchor: None };
        fleet.schema.join(fleet.schema.change_archive(ArchiveScope::All, at(1)));
        fleet.with_format(6).with_keyspace("shop", 3)
    }

    fn with_format(self, format: u8) -> Fleet {
        Fleet { ring: Ring::new(kula_placement::RingFacts { format, ..self.ring.facts().clone() }).unwrap(), ..self }
    }

    /// Adds a strict keyspace with a table.
    pub fn with_keyspace(mut self, name: &str, rf: u32) -> Fleet {
        let (name, mut facts) = (named(name), self.ring.facts().clone());
        let definition = TableDefinition::simple(named("default"), TableKind::Lww, TableOptions::default());
        self.schema.join(self.schema.create_keyspace(&name, at(1)).unwrap().0);
        self.schema.join(self.schema.create_table(&name, &definition, at(1)).unwrap().0);
        facts.keyspaces.insert(name, KeyspaceSettings { rf, mode: Mode::Strict, ..KeyspaceSettings::default() });
        Fleet { ring: Ring::new(facts).unwrap(), ..self }
    }

    /// A backup in which every node that is up has an SSTable for each of the keyspaces `filled`.
    pub fn back_up(&self, name: &BackupName, down: &[u128], filled: &[&str]) -> Backup {
        let micros = name.began().unwrap().micros();
        let sstable = |keyspace: &&str| {
            let (disk, table) = (SimDisk::new(2), self.schema.resolve(keyspace, "default").unwrap().id);
            let options = WriteOptions::new(table, Compression::None);
            let mut writer = SstableWriter::create(&disk, "", FileId(table.0), 1, options).unwrap();
            writer.add(&DecoratedKey::new(TOKEN, PartitionKey::copy_from(b"key")), &row(1, value(micros, 9))).unwrap();
            let meta = writer.finish().unwrap();
            StoredSstable { shard: 0, table, meta, content: send(&self.repository, &disk, &meta).unwrap().unwrap() }
        };
        let part = Part {
            schema: Base64(kula_schema::form::encode(&self.schema).unwrap()),
            sstables: filled.iter().map(sstable).collect(),
            anchor: self.anchor.clone(),
            ..snapshots(&self.ring).remove(0).part
        };
        let up = Vec::from_iter(self.ring.nodes.iter().map(|it| it.id).filter(|it| !down.contains(&it.0.as_u128())));
        up.iter().for_each(|node| self.repository.put_document(&name.part(*node), &part).unwrap());
        Backup::finish(&self.repository, name, &up).unwrap();
        Backup::salvage(&self.repository, name).unwrap()
    }

    fn prune(&self, last: usize) -> crate::Pruned {
        self.repository.prune(&Removal::Keeping { last, since: None, cluster: None }, || ()).unwrap()
    }
}

fn fleet() -> Fleet {
    Fleet::new(repository(&SimDisk::new(1)))
}

#[test]
fn a_sloppy_keyspace_is_short_even_without_data_and_the_batch_log_gives_only_a_note() {
    let fleet = fleet().with_keyspace("system_distributed", 1);
    let backup = fleet.back_up(&nth(1), RACK, &["shop", "system_distributed"]);
    assert_eq!((backup.gaps(), backup.noted()), (backup.gaps_of([&*table()]), vec![named("system_distributed")]));
    assert!(backup.fills_cluster() && !backup.gaps().is_empty());
    let manifest = fleet.repository.manifest(&nth(1)).unwrap().unwrap();
    assert!(!manifest.is_complete && manifest.covers(&named("shop")) && !manifest.covers(&named("kv")));
}

#[test]
fn damage_to_a_sloppy_keyspace_or_an_unfinished_backup_still_needs_consent() {
    let fleet = fleet();
    let mut backup = fleet.back_up(&nth(1), &[], &["kv"]);
    backup.leave_out(&[crate::LeftOut::new(FileId(table().id.0), TokenSpan::ALL)]);
    assert!(!backup.fills_cluster());
    assert!(fleet.back_up(&nth(2), RACK, &["kv"]).fills_cluster());
    fleet.repository.store.delete(&nth(2).manifest()).unwrap();
    assert!(!Backup::salvage(&fleet.repository, &nth(2)).unwrap().fills_cluster());
}

#[test]
fn an_incomplete_backup_is_the_last_one_if_no_other_restores_its_strict_keyspace() {
    let fleet = fleet();
    let [_, newer] = [1, 2].map(|number| fleet.back_up(&nth(number), RACK, &["shop", "kv"]));
    let remove = || fleet.repository.dry_run(&Removal::Named([nth(1)].into()));
    assert_eq!(remove().unwrap().removed, [nth(1)]);
    let digest = &newer.sstables().next().unwrap().content.digests[0];
    fleet.repository.store.delete(&format!("data/{digest}")).unwrap();
    assert!(remove().unwrap_err().to_string().contains("is the last restorable backup"));
}

#[test]
fn each_verdict_follows_from_the_replicas_that_are_down() {
    let fleet = fleet();
    for bits in 0..63 {
        let down = Vec::from_iter((1..=6).filter(|number| (bits >> (number - 1)) & 1 == 1));
        let backup = fleet.back_up(&nth(bits), &down, &[]);
        let is_down = |node: &NodeId| down.contains(&node.0.as_u128());
        let down_of = |range: TokenSpan| owners(&fleet.ring, range.last).into_iter().filter(is_down).count();
        let worst = backup.ranges().into_iter().map(down_of).max().unwrap();
        let states = backup.nodes.iter().map(|it| (it.node, Default::default())).collect();
        let takes_table = table_members(&fleet.ring, &states, &fleet.ring.keyspaces[&named("kv")]).is_ok();
        assert_eq!([backup.fills_cluster(), takes_table], [worst < 2; 2], "{down:?}");
        assert_eq!((backup.gaps().is_empty(), backup.noted()), (down.len() < 2, vec![]), "{down:?}");
    }
}

#[test]
fn a_prune_keeps_the_last_backup_that_covers_an_unused_keyspace_and_not_those_since() {
    let fleet = fleet();
    (1..=5).for_each(|number| drop(fleet.back_up(&nth(number), if number <= 2 { &[] } else { RACK }, &["shop"])));
    let pruned = fleet.prune(1);
    assert_eq!((pruned.kept, pruned.kept_for), (vec![nth(2), nth(5)], [(named("kv"), vec![nth(2)])].into()));

    let damaged = fleet.back_up(&nth(6), RACK, &["shop"]);
    let digest = &damaged.sstables().next().unwrap().content.digests[0];
    fleet.repository.store.delete(&format!("data/{digest}")).unwrap();
    assert_eq!(fleet.prune(1).spared, [nth(5)], "the backup that stays for kv is too old to stand in");
    fleet.back_up(&nth(7), &[], &["shop"]);
    assert_eq!(fleet.prune(1).kept, [nth(7)]);
}

#[test]
fn no_prune_takes_a_keyspaces_last_covering_backups_or_its_later_data() {
    for seed in 0..6 {
        let (fleet, mut random, mut made) = (fleet().with_keyspace("single", 1), Random::new(seed), Vec::new());
        for number in 1..=8 {
            let down: &[u128] = [&[][..], &[1], RACK, &[1, 2]][random.below(4)];
            let filled = Vec::from_iter(["kv", "shop", "single"].into_iter().filter(|_| random.below(5) == 0));
            made.push((nth(number), fleet.back_up(&nth(number), down, &filled).not_covered(), filled));
            let kept = fleet.prune(2).kept;
            for keyspace in ["kv", "shop", "single"] {
                let mut covering = 0;
                for (name, not_covered, filled) in made.iter().rev() {
                    let covers = !not_covered.contains(&named(keyspace));
                    let is_needed = if covers { covering < 2 } else { covering == 0 && filled.contains(&keyspace) };
                    assert!(!is_needed || kept.contains(name), "seed {seed}: {name} for {keyspace}");
                    covering += usize::from(covers);
                }
            }
        }
    }
}

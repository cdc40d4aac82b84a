//! The verdict on the records of logged batches that the nodes of a backup have kept.

use super::*;
use crate::batches::{
    KeptRecords,
    keeping::{AskBackupStep, Reached, Step},
};
use kula_lattice::Join;
use kula_schema::{BATCH_LOG_KEYSPACE, TableDefinition, TableKind};

/// The finished backup of three nodes that were in step, but for what `change` does to the notes of each.
fn backup_with(copies: u32, change: impl Fn(u64, &mut KeptRecords)) -> (Backup, Vec<NodeId>) {
    let mut facts = ring(3, copies, Mode::Strict).facts().clone();
    facts.keyspaces.insert(BATCH_LOG_KEYSPACE.parse().unwrap(), KeyspaceSettings::default());
    let (mut schema, rows) =
        (Schema::first(), TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, Default::default()));
    schema.join(schema.create_table(&table().keyspace, &rows, at(1)).unwrap().0);
    let schema = Base64(kula_schema::form::encode(&schema).unwrap());
    let (repository, mut nodes) = (repository(&SimDisk::new(1)), Vec::new());
    for (attempt, NodeSnapshot { node, part, .. }) in (1..).zip(snapshots(&Ring::new(facts).unwrap())) {
        let others = Vec::from_iter((1..=3).filter(|other| *other != attempt));
        let mut kept = KeptRecords { attempt, kept_by: others.clone(), awaited: others, is_whole: true, is_used: true };
        change(attempt, &mut kept);
        repository
            .put_document(&name().part(node), &Part { batches: Some(kept), schema: schema.clone(), ..part })
            .unwrap();
        nodes.push(node);
    }
    Backup::finish(&repository, &name(), &nodes).unwrap();
    (Backup::load(&repository, &name()).unwrap(), nodes)
}

#[test]
fn a_backup_is_incomplete_if_a_quorum_of_the_log_lacks_its_records_unless_no_batch_was_seen() {
    let lacked = |backup: &Backup| Vec::from_iter(backup.gaps().into_iter().flat_map(|gap| gap.nodes));
    assert!(lacked(&backup_with(3, |node, kept| kept.is_whole = node != 1).0).is_empty());
    let both = ["the batch log of n1", "the batch log of n2"];
    let (backup, senders) = backup_with(3, |node, kept| kept.is_whole = node == 3);
    assert_eq!(lacked(&backup), both);
    assert!(backup.is_out_of_step(&senders) && !backup.fills_cluster());
    // n3 took its snapshot before the others kept records.
    assert_eq!(lacked(&backup_with(3, |node, kept| kept.kept_by.retain(|_| node != 3)).0), both);
    assert!(lacked(&backup_with(3, |_, kept| (kept.is_whole, kept.is_used) = (false, false)).0).is_empty());
}

#[test]
fn a_snapshot_that_comes_after_the_others_have_ended_their_keeping_is_left_out() {
    let is_late = |_, kept: &mut KeptRecords| kept.awaited.retain(|other| *other != 3);
    let (backup, senders) = backup_with(3, is_late);
    assert_eq!((backup.absent(), backup.gaps()), (vec!["n3".into()], Vec::new()));
    assert!(!backup.is_out_of_step(&senders));
    let (with_one_copy, senders) = backup_with(1, is_late);
    assert!(with_one_copy.is_out_of_step(&senders));
}

#[test]
fn the_question_for_a_step_and_its_answer_keep_their_bytes() {
    let reached = [Step::Ordered, Step::Keeping, Step::Taken].map(|step| Some(Reached { step, attempt: 5 }));
    assert_eq!(kula_wire::encode(&AskBackupStep { task: TaskId(2) }).unwrap()[..], [2]);
    assert_eq!(kula_wire::encode(&reached).unwrap()[..], [1, 0, 5, 1, 1, 5, 1, 2, 5]);
}

//! The commands that bring a shard of storage in line with a schema.

use kula_schema::Schema;
use kula_storage::{IsDropped, SetDropped, SetSecondaries, SetTables, votes};
use kula_types::TableId;
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

/// The commands for one shard, in the order in which it must get them. They pass through the replica's mailbox, so that a
/// seal reaches the shard after every write that was checked without it.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct SchemaCommands {
    pub set: SetTables,
    pub dropped: SetDropped,
    pub set_indexes: SetSecondaries,
}

impl SchemaCommands {
    /// One equal set of commands for each of `shards` shards. The tables in `spared` keep their files.
    pub fn for_shards(schema: &Schema, spared: BTreeSet<TableId>, shards: usize) -> Vec<SchemaCommands> {
        let mut settings = schema.table_settings();
        let fences = schema.tables().filter_map(|table| Some((table.id, table.seal.fenced?.epoch)));
        settings.extend(fences.map(|(table, epoch)| (votes::table_of(table), votes::settings_from(epoch))));
        let settings = Arc::new(settings);
        let dropped =
            SetDropped { is_dropped: dropped_in(schema.clone(), spared), columns: Arc::new(schema.dropped_columns()) };
        let indexes = Arc::new(schema.secondaries(kula_placement::Partitioner::function_of));
        let commands = |_| SchemaCommands {
            set_indexes: SetSecondaries::new(Arc::clone(&indexes)),
            set: SetTables { settings: Arc::clone(&settings) },
            dropped: dropped.clone(),
        };
        (0..shards).map(commands).collect()
    }
}

/// The test for the tables of a shard. An id that the schema has never known is not dropped: it may be a newer table's.
fn dropped_in(schema: Schema, spared: BTreeSet<TableId>) -> IsDropped {
    let (live, listed) = (OnceLock::new(), OnceLock::new());
    Arc::new(move |id| {
        if !votes::is_table(id) {
            return schema.is_dropped(id) && !spared.contains(&id);
        }
        // The id of votes lacks the first bytes of its table's id, and ends with the generation, which may be a newer one.
        let definition = |TableId([first @ .., _, _, _, _]): TableId| first;
        let live = live.get_or_init(|| BTreeSet::from_iter(schema.tables().map(|table| votes::table_of(table.id))));
        let is_forgotten = || schema.has_closed_era_of(id) && live.iter().all(|it| definition(*it) != definition(id));
        let is_listed =
            || listed.get_or_init(|| Vec::from_iter(schema.dropped_tables().map(votes::table_of))).contains(&id);
        !live.contains(&id) && (is_forgotten() || is_listed())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Join, idempotency};
    use kula_schema::{TableDefinition, TableKind, TableOptions};
    use kula_types::Timestamp;

    #[test]
    fn a_forgotten_table_goes_with_its_votes_and_every_other_id_stays() {
        let (kv, mut schema) = ("kv".parse().unwrap(), (0..3).fold(Schema::first(), |it, _| it.forget(1)));
        let create = |schema: &mut Schema, name: &str| {
            let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, TableOptions::default());
            let (delta, table) = schema.create_table(&kv, &definition, Timestamp::MIN).unwrap();
            schema.join(delta);
            table.id
        };
        let (gone, live) = (create(&mut schema, "gone"), create(&mut schema, "live"));
        schema.join(schema.drop_table(&kv, &"gone".parse().unwrap()).unwrap());
        for schema in [schema.clone(), schema.forget(1).forget(1)] {
            let newer = create(&mut schema.clone(), "gone");
            let truncated = schema.truncate_table(&kv, &"live".parse().unwrap(), Timestamp::MIN).unwrap().1.id;
            assert!(!dropped_in(schema.clone(), [gone].into())(gone));
            let is_dropped = dropped_in(schema, BTreeSet::new());
            assert!(is_dropped(gone) && is_dropped(votes::table_of(gone)));
            for id in [live, newer, truncated, idempotency::TABLE, TableId([0; 16])] {
                assert!(!is_dropped(id) && !is_dropped(votes::table_of(id)), "{id}");
            }
        }
    }
}

//! The commands that bring a shard of storage in line with a schema.

use kula_schema::Schema;
use kula_storage::{ConfigureTables, IsDropped, SetDropped, SetSecondaries, engine::SchemaSettings, votes};
use kula_types::{Horizons, TableId};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

/// The commands for one shard, in the order in which it must get them. They pass through the replica's mailbox, so that a
/// seal reaches the shard after every write that was checked without it.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct SchemaCommands {
    pub set: ConfigureTables,
    pub dropped: SetDropped,
    pub set_indexes: SetSecondaries,
}

impl SchemaCommands {
    /// One equal set of commands for each of `shards` shards. The tables in `spared` keep their files.
    pub fn for_shards(schema: &Schema, spared: BTreeSet<TableId>, shards: usize) -> Vec<SchemaCommands> {
        let settings = storage_settings(schema);
        let dropped =
            SetDropped { is_dropped: dropped_in(schema.clone(), spared), columns: Arc::new(schema.dropped_columns()) };
        let indexes = Arc::new(schema.secondaries(kula_placement::Partitioner::function_of));
        let commands = |_| SchemaCommands {
            set_indexes: SetSecondaries::new(Arc::clone(&indexes)),
            set: ConfigureTables::new(settings.clone()),
            dropped: dropped.clone(),
        };
        (0..shards).map(commands).collect()
    }
}

/// The settings of a schema's tables, and of their votes.
pub fn storage_settings(schema: &Schema) -> SchemaSettings {
    let mut tables = schema.table_settings();
    let lowest = schema.tables().filter_map(|table| Some((table.id, table.seal.fenced?.epoch)));
    tables.extend(lowest.map(|(table, epoch)| (votes::table_of(table), votes::settings_from(epoch))));
    let is_divided = |(_, horizons): &(TableId, Horizons)| horizons.as_uniform().is_none();
    let purged = schema.tables().map(|table| (table.id, table.purge_horizons())).filter(is_divided);
    let fences = schema.tables().map(|table| (votes::table_of(table.id), table.fences())).filter(is_divided);
    SchemaSettings {
        tables: Arc::new(tables),
        purged: Arc::new(purged.collect()),
        vote_fences: Arc::new(fences.collect()),
    }
}

/// The test for the tables of a shard. An id that the schema has never known is not dropped: it may be a newer table's.
fn dropped_in(schema: Schema, spared: BTreeSet<TableId>) -> IsDropped {
    let live = OnceLock::new();
    Arc::new(move |id| {
        if !votes::is_table(id) {
            return schema.is_dropped(id) && !spared.contains(&id);
        }
        let live = live.get_or_init(|| BTreeSet::from_iter(schema.tables().map(|table| votes::table_of(table.id))));
        // The search reads every id of the schema, so the votes of live tables are spared it.
        !live.contains(&id) && schema.is_dropped_by_tail(id)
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
        let era_0 = Schema::first().forget(1);
        check_drops(era_0.forget(1).forget(1));
        check_drops(era_0);
    }

    fn check_drops(mut schema: Schema) {
        let kv = "kv".parse().unwrap();
        let create = |schema: &mut Schema, name: &str| {
            let definition = TableDefinition::simple(name.parse().unwrap(), TableKind::Lww, TableOptions::default());
            let (delta, table) = schema.create_table(&kv, &definition, Timestamp::MIN).unwrap();
            schema.join(delta);
            table.id
        };
        let (gone, live) = (create(&mut schema, "gone"), create(&mut schema, "live"));
        let mut truncate = |name: &str| {
            let (delta, table) = schema.truncate_table(&kv, &name.parse().unwrap(), Timestamp::MIN).unwrap();
            schema.join(delta);
            table.id
        };
        let (ended, live) = ([gone, truncate("gone"), live, truncate("live")], truncate("live"));
        schema.join(schema.drop_table(&kv, &"gone".parse().unwrap()).unwrap());
        for schema in [schema.clone(), schema.forget(1).forget(1)] {
            let newer = create(&mut schema.clone(), "gone");
            let truncated = schema.truncate_table(&kv, &"live".parse().unwrap(), Timestamp::MIN).unwrap().1.id;
            assert!(!dropped_in(schema.clone(), [gone].into())(gone));
            let is_dropped = dropped_in(schema, BTreeSet::new());
            assert_eq!(ended.map(|id| is_dropped(id) && is_dropped(votes::table_of(id))), [true; 4]);
            for id in [live, newer, truncated, idempotency::TABLE, TableId([0; 16])] {
                assert!(!is_dropped(id) && !is_dropped(votes::table_of(id)), "{id}");
            }
        }
    }
}

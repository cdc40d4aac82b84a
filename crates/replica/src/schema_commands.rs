//! The commands that bring a shard of storage in line with a schema.

use kula_schema::Schema;
use kula_storage::{DropColumns, DropTables, SetSecondaries, SetTables, votes};
use kula_types::TableId;
use std::sync::Arc;

/// The commands for one shard, in the order in which it must get them. They pass through the replica's mailbox, so that a
/// seal reaches the shard after every write that was checked without it.
#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct SchemaCommands {
    pub set: SetTables,
    /// Deletes the files of dropped tables; None if the schema has no such table.
    pub drop: Option<DropTables>,
    pub drop_columns: DropColumns,
    pub set_indexes: SetSecondaries,
}

impl SchemaCommands {
    /// One equal set of commands for each of `shards` shards.
    pub fn for_shards(schema: &Schema, shards: usize) -> Vec<SchemaCommands> {
        let mut settings = schema.table_settings();
        let fences = schema.tables().filter_map(|table| Some((table.id, table.seal.fenced?.epoch)));
        settings.extend(fences.map(|(table, epoch)| (votes::table_of(table), votes::settings_from(epoch))));
        let settings = Arc::new(settings);
        let dropped: Vec<TableId> = schema.dropped_tables().flat_map(|table| [table, votes::table_of(table)]).collect();
        let columns = Arc::new(schema.columns_to_forget());
        let indexes = Arc::new(schema.secondaries(kula_placement::Partitioner::function_of));
        let commands = |_| SchemaCommands {
            set_indexes: SetSecondaries::new(Arc::clone(&indexes)),
            drop_columns: DropColumns { columns: Arc::clone(&columns) },
            set: SetTables { settings: Arc::clone(&settings) },
            drop: (!dropped.is_empty()).then(|| DropTables { tables: dropped.clone() }),
        };
        (0..shards).map(commands).collect()
    }
}

//! The distance of a schema from its bounds, for checks and for the warnings of `kula status`.

use crate::{Schema, form, limits};

impl Schema {
    /// The stored size. From cluster format 6 on it leaves seals out, and is known without encoding the schema.
    pub fn bytes(&self) -> usize {
        match self.facts.eras {
            Some(_) => self.derived.bytes,
            None => {
                *self.encoded_bytes.get_or_init(|| form::encode(self).map_or(limits::FORM_BYTES_MAX, |it| it.len()))
            }
        }
    }

    /// Number of keyspaces, tables and types, with their tombstones.
    pub fn definitions(&self) -> usize {
        self.facts.count()
    }

    /// A sentence for each bound of which more than four fifths are used, with the way back.
    pub fn warnings(&self, bytes_max: usize) -> Vec<String> {
        let dropping = "drop those that are not needed";
        let forgetting = "dropped ones are forgotten once every member is up, or has been removed";
        let mut warnings = Vec::new();
        let mut check = |owner: &dyn Fn() -> String, used: usize, max: usize, what: &str, next: &str| {
            if used > max / 5 * 4 {
                warnings.push(format!("{} has {used} of at most {max} {what}; {next}", owner()));
            }
        };
        let schema = || "the schema".to_owned();
        check(&schema, self.derived.names.len(), limits::KEYSPACES_MAX, "keyspaces", dropping);
        check(&schema, self.derived.alive.len(), limits::TABLES_MAX, "tables", dropping);
        check(&schema, self.type_count(), limits::TYPES_MAX, "types", dropping);
        check(&schema, self.definitions(), limits::FACTS_MAX, "definitions, dropped ones included", forgetting);
        check(&schema, self.bytes(), bytes_max, "bytes of definitions", &format!("{dropping}; {forgetting}"));
        for table in self.tables() {
            let name = || format!("table {}.{}", table.keyspace, table.name);
            let (columns, names) = (table.column_facts(self.era()), table.indexes.len().max(table.views.len()));
            check(&name, columns, limits::COLUMN_FACTS_MAX, "columns, dropped ones included", forgetting);
            check(&name, names, limits::INDEX_FACTS_MAX, "indexes or views, dropped ones included", forgetting);
        }
        warnings
    }
}

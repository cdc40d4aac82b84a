//! Definitions as `DESCRIBE` shows them: in Cassandra's layout, with a `;`, and so that they make the same thing again.

use crate::syntax::{CreateKeyspace, CreateTable, CreateType};
use std::fmt::{self, Display, Formatter};

/// A keyspace on one line.
pub struct KeyspaceText<'a>(pub &'a CreateKeyspace<'a>);

impl Display for KeyspaceText<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "CREATE KEYSPACE {}", self.0.name)?;
        for (index, option) in self.0.options.iter().enumerate() {
            // Tools compare schemas as text, so the second blank, which Cassandra writes, is kept.
            write!(f, "{}{option}", if index == 0 { " WITH " } else { "  AND " })?;
        }
        f.write_str(";")
    }
}

/// A table with a line for each column and each option.
pub struct TableText<'a>(pub &'a CreateTable<'a>);

impl Display for TableText<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.write_with(&[], f)
    }
}

impl TableText<'_> {
    /// Writes the table with further column definitions after its own.
    pub(super) fn write_with(&self, further: &[String], f: &mut Formatter<'_>) -> fmt::Result {
        let table = self.0;
        let is_simple = table.clustering.is_empty() && table.partition_key.len() == 1;
        let mut lines: Vec<String> = table.columns.iter().map(ToString::to_string).chain(further.to_vec()).collect();
        if is_simple {
            let key = table.columns.iter().position(|column| table.partition_key.contains(&column.name));
            if let Some(line) = key.and_then(|index| lines.get_mut(index)) {
                line.push_str(" PRIMARY KEY");
            }
        } else {
            lines.push(table.primary_key().to_string());
        }
        write!(f, "CREATE TABLE {} (\n    {}\n)", table.name, lines.join(",\n    "))?;
        for (index, option) in table.all_options().enumerate() {
            write!(f, "{}{option}", if index == 0 { " WITH " } else { "\n    AND " })?;
        }
        f.write_str(";")
    }
}

/// A user type with a line for each field.
pub struct TypeText<'a>(pub &'a CreateType<'a>);

impl Display for TypeText<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let fields: Vec<String> = self.0.fields.iter().map(ToString::to_string).collect();
        write!(f, "CREATE TYPE {} (\n    {}\n);", self.0.name, fields.join(",\n    "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::{Statement, parse};

    /// The layout of a definition, which must read back as that definition.
    fn described(text: &str) -> String {
        let statement = parse(text).unwrap().statement;
        let described = match &statement {
            Statement::CreateKeyspace(keyspace) => KeyspaceText(keyspace).to_string(),
            Statement::CreateTable(table) => TableText(table).to_string(),
            Statement::CreateType(ty) => TypeText(ty).to_string(),
            other => panic!("{other} defines nothing"),
        };
        assert_eq!(parse(&described).unwrap().statement, statement, "{described}");
        described
    }

    #[test]
    fn definitions_are_laid_out_as_cassandra_does() {
        let definitions = [
            "CREATE KEYSPACE demo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': '1'} AND durable_writes = true",
            "CREATE TABLE demo.t (k int, c text, v text, s text static, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c ASC) AND comment = 'it''s' AND extensions = {}",
            "CREATE TABLE kv (v blob, \"Key\" blob PRIMARY KEY) WITH gc_grace_seconds = 864000",
            "CREATE TABLE plain (a int PRIMARY KEY)",
            "CREATE TABLE wide (a int, b int, c int, PRIMARY KEY ((a, b), c)) WITH COMPACT STORAGE AND CLUSTERING ORDER BY (c DESC)",
            "CREATE TABLE pair (a int, b int, PRIMARY KEY ((a, b)))",
            "CREATE TYPE demo.address (street text, phones frozen<map<text, text>>)",
        ];
        insta::assert_snapshot!("definitions", definitions.map(described).join("\n\n"));
    }
}

//! Statements that define keyspaces, tables and types, and those that describe them.

use super::{If, Joined, clause};
use crate::syntax::{
    ast::{
        AlterKeyspace, AlterTable, AlterType, ClusteringOrder, ColumnDefinition, Constant, ConstantKind, CreateIndex,
        CreateKeyspace, CreateTable, CreateType, Describe, Described, Drop, FieldDefinition, IndexPart, IndexTarget,
        OptionEntry, OptionValue, QualifiedName, Rename, TableChange, TableOption, TypeChange,
    },
    keyword::Keyword,
};
use std::fmt::{self, Display, Formatter};

const IF_EXISTS: &str = "IF EXISTS ";
const IF_NOT_EXISTS: &str = "IF NOT EXISTS ";

impl Display for TableOption<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.value {
            OptionValue::Constant(constant, _) => write!(f, "{} = {constant}", self.name),
            OptionValue::Map(entries, _) => write!(f, "{} = {{{}}}", self.name, Joined(entries, ", ")),
        }
    }
}

impl Display for OptionEntry<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.value)
    }
}

impl Display for CreateKeyspace<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "CREATE KEYSPACE {}{}", If(self.if_not_exists, IF_NOT_EXISTS), self.name)?;
        clause(f, "WITH", &self.options, " AND ")
    }
}

impl Display for AlterKeyspace<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ALTER KEYSPACE {}{}", If(self.if_exists, IF_EXISTS), self.name)?;
        clause(f, "WITH", &self.options, " AND ")
    }
}

/// The text after `DROP TABLE` and the like.
impl Display for Drop<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", If(self.if_exists, IF_EXISTS), self.name)
    }
}

impl Display for CreateTable<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let columns = Joined(&self.columns, ", ");
        write!(f, "CREATE TABLE {}{} ({columns}", If(self.if_not_exists, IF_NOT_EXISTS), self.name)?;
        if !self.partition_key.is_empty() {
            write!(f, ", {}", self.primary_key())?;
        }
        f.write_str(")")?;
        for (index, option) in self.all_options().enumerate() {
            write!(f, " {} {option}", if index == 0 { "WITH" } else { "AND" })?;
        }
        Ok(())
    }
}

impl Display for crate::syntax::CreateView<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (view, selectors) = (&self.view, Joined(&self.selectors, ", "));
        write!(f, "CREATE MATERIALIZED VIEW {}{}", If(view.if_not_exists, IF_NOT_EXISTS), view.name)?;
        write!(f, " AS SELECT {}{selectors} FROM {}", If(self.selectors.is_empty(), "*"), self.table)?;
        clause(f, "WHERE", &self.relations, " AND ")?;
        write!(f, " {}", view.primary_key())?;
        clause(f, "WITH", &Vec::from_iter(view.all_options()), " AND ")
    }
}

impl CreateTable<'_> {
    /// The clause `PRIMARY KEY (..)`.
    pub fn primary_key(&self) -> impl Display {
        let key = Joined(&self.partition_key, ", ");
        let is_composite = self.partition_key.len() > 1;
        let mut clause = format!("PRIMARY KEY ({}{key}{}", If(is_composite, "("), If(is_composite, ")"));
        self.clustering.iter().for_each(|column| clause.push_str(&format!(", {column}")));
        clause + ")"
    }

    /// The options after `WITH`, which are printed with `AND` between them.
    pub fn all_options(&self) -> impl Iterator<Item = String> {
        let compact = self.compact_storage.then(|| "COMPACT STORAGE".to_string());
        let order = &self.clustering_order;
        let order = (!order.is_empty()).then(|| format!("CLUSTERING ORDER BY ({})", Joined(order, ", ")));
        compact.into_iter().chain(order).chain(self.options.iter().map(ToString::to_string))
    }
}

impl Display for ColumnDefinition<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.name, self.ty, If(self.is_static, " static"))?;
        clause(f, "MASKED WITH", self.mask.as_slice(), "")
    }
}

impl Display for ClusteringOrder<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.column, if self.descending { "DESC" } else { "ASC" })
    }
}

impl Display for AlterTable<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ALTER TABLE {}{} {}", If(self.if_exists, IF_EXISTS), self.name, self.change)
    }
}

impl Display for TableChange<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            TableChange::Add { if_not_exists, columns } => {
                write!(f, "ADD {}({})", If(*if_not_exists, IF_NOT_EXISTS), Joined(columns, ", "))
            }
            TableChange::Drop { if_exists, columns, timestamp } => {
                write!(f, "DROP {}({})", If(*if_exists, IF_EXISTS), Joined(columns, ", "))?;
                clause(f, "USING TIMESTAMP", timestamp.as_slice(), "")
            }
            TableChange::Rename { if_exists, columns } => {
                write!(f, "RENAME {}{}", If(*if_exists, IF_EXISTS), Joined(columns, " AND "))
            }
            TableChange::Options(options) => write!(f, "WITH {}", Joined(options, " AND ")),
            TableChange::Type { column, ty } => write!(f, "ALTER {column} TYPE {ty}"),
            TableChange::Mask { if_exists, column, mask } => {
                write!(f, "ALTER {}{column} ", If(*if_exists, IF_EXISTS))?;
                match mask {
                    Some(function) => write!(f, "MASKED WITH {function}"),
                    None => f.write_str("DROP MASKED"),
                }
            }
            TableChange::DropCompactStorage => f.write_str("DROP COMPACT STORAGE"),
        }
    }
}

impl Display for Rename<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} TO {}", self.from, self.to)
    }
}

impl Display for CreateType<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let fields = Joined(&self.fields, ", ");
        write!(f, "CREATE TYPE {}{} ({fields})", If(self.if_not_exists, IF_NOT_EXISTS), self.name)
    }
}

impl Display for FieldDefinition<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.ty)
    }
}

impl Display for CreateIndex<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "CREATE {}INDEX {}", If(self.is_custom, "CUSTOM "), If(self.if_not_exists, IF_NOT_EXISTS))?;
        self.name.iter().try_for_each(|name| write!(f, "{name} "))?;
        write!(f, "ON {} ({})", self.table, Joined(&self.targets, ", "))?;
        if let Some(class) = &self.class {
            write!(f, " USING {}", Constant { kind: ConstantKind::String, text: class.clone() })?;
        }
        clause(f, "WITH", &self.options, " AND ")
    }
}

impl Display for IndexTarget<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let part = match self.part {
            None => return self.column.fmt(f),
            Some(IndexPart::Keys) => "keys",
            Some(IndexPart::Values) => "values",
            Some(IndexPart::Entries) => "entries",
            Some(IndexPart::Full) => "full",
        };
        write!(f, "{part}({})", self.column)
    }
}

impl Display for AlterType<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ALTER TYPE {}{} ", If(self.if_exists, IF_EXISTS), self.name)?;
        match &self.change {
            TypeChange::Add { if_not_exists, field } => write!(f, "ADD {}{field}", If(*if_not_exists, IF_NOT_EXISTS)),
            TypeChange::Rename { if_exists, fields } => {
                write!(f, "RENAME {}{}", If(*if_exists, IF_EXISTS), Joined(fields, " AND "))
            }
            TypeChange::Type(field) => write!(f, "ALTER {} TYPE {}", field.name, field.ty),
        }
    }
}

impl Display for Describe<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "DESCRIBE {}{}", self.what, If(self.with_internals, " WITH INTERNALS"))
    }
}

impl Display for Described<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Described::Cluster => f.write_str("CLUSTER"),
            Described::Schema { full } => write!(f, "{}SCHEMA", If(*full, "FULL ")),
            Described::Keyspaces => f.write_str("KEYSPACES"),
            Described::Keyspace { name, only } => {
                write!(f, "{}KEYSPACE", If(*only, "ONLY "))?;
                name.iter().try_for_each(|name| write!(f, " {name}"))
            }
            Described::Tables => f.write_str("TABLES"),
            Described::Table(name) => write!(f, "TABLE {name}"),
            Described::Index(name) => write!(f, "INDEX {name}"),
            Described::MaterializedView(name) => write!(f, "MATERIALIZED VIEW {name}"),
            Described::Types => f.write_str("TYPES"),
            Described::Type(name) => write!(f, "TYPE {name}"),
            Described::Functions => f.write_str("FUNCTIONS"),
            Described::Function(name) => write!(f, "FUNCTION {name}"),
            Described::Aggregates => f.write_str("AGGREGATES"),
            Described::Aggregate(name) => write!(f, "AGGREGATE {name}"),
            // A word such as "types" would be read as the thing to describe.
            Described::Any(QualifiedName { keyspace: None, name }) if Keyword::of(name.text.as_bytes()).is_some() => {
                write!(f, "\"{}\"", name.text)
            }
            Described::Any(name) => name.fmt(f),
        }
    }
}

//! Trees as text: the canonical form of a statement, which reads back as the same tree.

mod data;
mod schema;
mod term;

use super::ast::{Name, QualifiedName, Statement};
use kula_values::Quoted;
use std::fmt::{self, Display, Formatter};

/// A string constant as a statement writes it: between quotes, with those in it doubled.
struct StringConstant<'a>(&'a str);

impl Display for StringConstant<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "'{}'", self.0.replace('\'', "''"))
    }
}

impl Display for Name<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Quoted(&self.text).fmt(f)
    }
}

impl Display for QualifiedName<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.keyspace {
            Some(keyspace) => write!(f, "{keyspace}.{}", self.name),
            None => self.name.fmt(f),
        }
    }
}

impl Display for Statement<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Statement::Select(select) => select.fmt(f),
            Statement::Modification(modification) => modification.fmt(f),
            Statement::Batch(batch) => batch.fmt(f),
            Statement::Truncate(table, timeout) => {
                write!(f, "TRUNCATE TABLE {table}")?;
                clause(f, "USING TIMEOUT", timeout.as_slice(), "")
            }
            Statement::Use(keyspace) => write!(f, "USE {keyspace}"),
            Statement::CreateKeyspace(create) => create.fmt(f),
            Statement::AlterKeyspace(alter) => alter.fmt(f),
            Statement::DropKeyspace(drop) => write!(f, "DROP KEYSPACE {drop}"),
            Statement::CreateTable(create) => create.fmt(f),
            Statement::CopyTable(copy) => {
                write!(
                    f,
                    "CREATE TABLE {}{} LIKE {}",
                    If(copy.if_not_exists, "IF NOT EXISTS "),
                    copy.name,
                    copy.source
                )?;
                clause(f, "WITH", &copy.options, " AND ")
            }
            Statement::AlterTable(alter) => alter.fmt(f),
            Statement::DropTable(drop) => write!(f, "DROP TABLE {drop}"),
            Statement::CreateType(create) => create.fmt(f),
            Statement::AlterType(alter) => alter.fmt(f),
            Statement::DropType(drop) => write!(f, "DROP TYPE {drop}"),
            Statement::CreateIndex(create) => create.fmt(f),
            Statement::DropIndex(drop) => write!(f, "DROP INDEX {drop}"),
            Statement::CreateView(create) => create.fmt(f),
            Statement::AlterView(alter) => {
                write!(f, "ALTER MATERIALIZED VIEW {}{}", If(alter.if_exists, "IF EXISTS "), alter.name)?;
                clause(f, "WITH", &alter.options, " AND ")
            }
            Statement::DropView(drop) => write!(f, "DROP MATERIALIZED VIEW {drop}"),
            Statement::Describe(describe) => describe.fmt(f),
            Statement::Role(statement) => f.write_str(statement.text.expose()),
            Statement::Unsupported(unsupported) => f.write_str(&unsupported.text),
        }
    }
}

/// Things with a separator between them.
struct Joined<'a, T>(&'a [T], &'static str);

impl<T: Display> Display for Joined<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (index, one) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(self.1)?;
            }
            one.fmt(f)?;
        }
        Ok(())
    }
}

/// Words that are there or not, such as `IF EXISTS `.
struct If(bool, &'static str);

impl Display for If {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0 { self.1 } else { "" })
    }
}

/// A clause that is left out if it is empty: its first words and what follows them.
fn clause<T: Display>(f: &mut Formatter<'_>, words: &str, items: &[T], separator: &'static str) -> fmt::Result {
    if items.is_empty() { Ok(()) } else { write!(f, " {words} {}", Joined(items, separator)) }
}

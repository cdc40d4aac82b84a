//! `CREATE INDEX` in all its spellings, and `DROP INDEX`. Pure.

use super::{
    Plan, excerpt, impossible,
    prepare::{not_there, parsed},
    resolve::Resolved,
};
use crate::{
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, CreateIndex, OptionValue},
};
use kula_schema::{IndexDefinition, IndexPart, SAI_OPTIONS, SEARCH_MODE, Schema, TableChange};
use kula_types::Name;
use kula_values::{Identifier, Type};
use std::collections::BTreeMap;

const SAI_CLASSES: [&str; 3] = ["sai", "StorageAttachedIndex", "org.apache.cassandra.index.sai.StorageAttachedIndex"];
/// The name that `USING` has for a plain index.
const PLAIN_CLASS: &str = "legacy_local_table";
/// Bytes of an option's value, which the schema keeps.
const OPTION_BYTES_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct NewIndex {
    name: Option<Identifier>,
    column: Identifier,
    part: Option<syntax::IndexPart>,
    class: Option<String>,
    options: BTreeMap<String, String>,
}

fn is_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

impl NewIndex {
    pub fn of(create: &CreateIndex) -> Result<NewIndex, Refusal> {
        let (table, class) = (&create.table.name, create.class.as_deref().unwrap_or(PLAIN_CLASS));
        let wrong = |option, problem| Refusal::at(table.at, Reason::OptionValue { option, problem });
        let options = options(create)?;
        let class = match class {
            _ if SAI_CLASSES.iter().any(|known| known.eq_ignore_ascii_case(class)) => Some(class.to_owned()),
            _ if class.eq_ignore_ascii_case(PLAIN_CLASS) && !create.is_custom => None,
            _ if class.ends_with("SASIIndex") => return Err(not_there(table, "SASI indexes")),
            _ => {
                return Err(wrong(
                    "class_name",
                    format!("there is no custom index {:?}; write USING 'sai'", excerpt(class)),
                ));
            }
        };
        if let Some(option) =
            options.keys().find(|it| class.is_none() || ["target", "class_name"].contains(&it.as_str()))
        {
            return Err(Refusal::at(table.at, impossible(format!("this index takes no option {:?}", excerpt(option)))));
        }
        let known = [&SAI_OPTIONS[..], &[SEARCH_MODE]].concat();
        if let Some((option, _)) =
            options.iter().find(|(it, value)| !known.contains(&it.as_str()) || value.len() > OPTION_BYTES_MAX)
        {
            return Err(wrong(
                "of the index",
                format!(
                    "{:?} is none of {}, or has a value above {OPTION_BYTES_MAX} bytes",
                    excerpt(option),
                    known.join(", ")
                ),
            ));
        }
        if create.name.iter().any(|name| !name.text.chars().all(is_word)) {
            return Err(wrong("name", "the name of an index has only letters, digits and underscores".into()));
        }
        let [target] = &create.targets[..] else {
            return Err(Refusal::at(table.at, impossible("an index is on one column")));
        };
        let name = create.name.as_ref().map(parsed).transpose()?;
        Ok(NewIndex { name, column: parsed(&target.column)?, part: target.part, class, options })
    }

    /// The part of a column of this type. A collection without one stands for its values.
    fn part(&self, ty: &Type) -> IndexPart {
        match self.part {
            Some(syntax::IndexPart::Keys) => IndexPart::Keys,
            Some(syntax::IndexPart::Values) => IndexPart::Values,
            Some(syntax::IndexPart::Entries) => IndexPart::Entries,
            Some(syntax::IndexPart::Full) => IndexPart::Full,
            None if matches!(ty.thawed(), Type::List(_) | Type::Set(_) | Type::Map(..)) => IndexPart::Values,
            None => IndexPart::Whole,
        }
    }
}

/// The entries of `WITH OPTIONS = {..}`.
fn options(create: &CreateIndex) -> Result<BTreeMap<String, String>, Refusal> {
    match &create.options[..] {
        [] => Ok(BTreeMap::new()),
        [syntax::TableOption { name, value: OptionValue::Map(entries, _) }] if name.text == "options" => {
            Ok(entries.iter().map(|entry| (entry.key.text.to_string(), entry.value.text.to_string())).collect())
        }
        [first, ..] => Err(Refusal::at(
            first.name.at,
            Reason::OptionForm { problem: "an index takes only WITH OPTIONS = {..}".into() },
        )),
    }
}

pub(super) fn table_of(scope: Scope, keyspace: &str, index: &str) -> Option<Name> {
    let tables = scope.definitions.keyspace(keyspace)?.tables.values();
    tables
        .filter(|table| table.indexes.iter().any(|of| &*of.name == index))
        .filter_map(|table| table.name.parse().ok())
        .min()
}

impl Plan {
    pub(super) fn create_index(
        &self,
        schema: &Schema,
        table: &Name,
        new: &NewIndex,
    ) -> Result<Option<Resolved>, Reason> {
        let found = schema
            .resolve(self.keyspace.as_str(), table.as_str())
            .map_err(|_| self.no_table(schema, table.as_str()))?;
        let is_taken = |name: &str| schema.table_of_index(self.keyspace.as_str(), name).is_some();
        if let Some(name) = new.name.as_ref().filter(|name| is_taken(name.as_str())) {
            return self.unless_conditional(impossible(format!("index {name} exists already")));
        }
        let known = || found.shown_columns().into_keys().collect::<Vec<_>>();
        let unknown = || Reason::unknown("column", new.column.as_str(), known().iter().map(Identifier::as_str));
        let (column, ty) = found.column_to_index(&new.column).ok_or_else(unknown)?;
        let mut definition =
            IndexDefinition { column, part: new.part(ty), class: new.class.clone(), options: new.options.clone() };
        let as_written = definition.clone();
        definition.set_default_search_mode(ty);
        if let Some((other, _)) = found.indexes().find(|(_, other)| [&as_written, &definition].contains(other)) {
            return self.unless_conditional(impossible(format!("index {other} is the same")));
        }
        let name = match &new.name {
            Some(name) => name.clone(),
            None => {
                // A name has at most 255 bytes, with its number.
                let (table, column) = (table.as_str(), format!("{:.160}", new.column.as_str()));
                let table = &table[..table.len().min(240 - column.chars().count())];
                let plain = format!("{table}_{column}_idx").replace(|letter| !is_word(letter), "");
                let mut names = [plain.clone()].into_iter().chain((1..).map(|number: u64| format!("{plain}_{number}")));
                names.find(|name| !is_taken(name)).unwrap_or_default().parse().map_err(impossible)?
            }
        };
        self.alter_table(schema, table, |_| Ok(Some(TableChange::CreateIndex(name, definition))))
    }

    pub(super) fn drop_index(
        &self,
        schema: &Schema,
        name: &Identifier,
        table: Option<&Name>,
    ) -> Result<Option<Resolved>, Reason> {
        let has_it = |table: &&Name| {
            schema
                .resolve(self.keyspace.as_str(), table.as_str())
                .is_ok_and(|it| it.indexes().any(|(known, _)| known == name))
        };
        let Some(table) = table.filter(has_it) else {
            let known = schema.tables_of(self.keyspace.as_str()).flat_map(|(_, table)| table.indexes());
            return self.unless_conditional(Reason::unknown(
                "index",
                name.as_str(),
                known.map(|(name, _)| name.as_str()),
            ));
        };
        self.alter_table(schema, table, |_| Ok(Some(TableChange::DropIndex(name.clone()))))
    }
}

//! The secondary indexes of a table: their definitions, their rules, and their join (`docs/mechanism/indexes.md`).

use crate::{ChangeError, ColumnKind, Schema, Table, TableKind, canonical::Canonical, change::impossible, limits};
use kula_index::limits::APPROXIMATE_ELEMENTS_MIN;
use kula_index::{Analyzer, Form, Index, IndexId, Part, SearchMode, Secondary, Similarity, Source};
use kula_types::{ColumnId, Timestamp};
use kula_values::{Identifier, Native, Type};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

const TEXT_OPTIONS: [&str; 3] = ["ascii", "case_sensitive", "normalize"];

/// The options of SAI: those of `TEXT_OPTIONS`, then those of vectors. The last three tune a graph, which Kula lacks.
pub const SAI_OPTIONS: [&str; 7] = [
    "ascii",
    "case_sensitive",
    "normalize",
    "similarity_function",
    "optimize_for",
    "maximum_node_connections",
    "construction_beam_width",
];

/// Kula's own option for vectors. A stored index without it is exact, as the releases before cluster format 5 promised.
pub const SEARCH_MODE: &str = "search_mode";
/// The value that `CREATE INDEX` stores if the statement has none.
const AUTO: &str = "auto";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexDefinition {
    pub column: IndexedColumn,
    pub part: IndexPart,
    /// The class of SAI as it was spelt; None for a plain `CREATE INDEX`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

/// A column by its position in a part of the key, or by its id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IndexedColumn {
    PartitionKey(usize),
    Clustering(usize),
    Cell(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IndexPart {
    /// A column that is no collection.
    Whole,
    Keys,
    Values,
    Entries,
    /// A frozen collection.
    Full,
}

/// The latest change under the name of an index. The greater one wins a join.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct IndexRegister {
    /// The era of the change. It comes first, so that a forgotten drop ranks below all later changes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) era: u32,
    changed: Timestamp,
    /// The index of this name; None after a drop.
    pub(crate) definition: Option<IndexDefinition>,
}

fn is_zero(era: &u32) -> bool {
    *era == 0
}

impl IndexRegister {
    pub(crate) fn hashed(&self, hash: Canonical) -> Canonical {
        let definition = serde_json::to_string(&self.definition).unwrap_or_default();
        let hash = if self.era == 0 { hash } else { hash.text("era").number(self.era.into()) };
        hash.number(self.changed.micros().cast_unsigned()).text(&definition)
    }
}

impl IndexDefinition {
    fn flag(&self, option: &str) -> Result<Option<bool>, ChangeError> {
        match self.options.get(option).map(|value| value.to_ascii_lowercase().parse()) {
            Some(Err(_)) => impossible(format!("the option {option} is true or false")),
            flag => Ok(flag.and_then(Result::ok)),
        }
    }

    fn is_of_vectors(&self, ty: &Type) -> bool {
        self.class.is_some() && self.part == IndexPart::Whole && matches!(ty, Type::Vector(..))
    }

    /// Gives a new index of a column of this type the default `SEARCH_MODE`, if it takes one and has none.
    pub fn set_default_search_mode(&mut self, ty: &Type) {
        if self.is_of_vectors(ty) {
            self.options.entry(SEARCH_MODE.into()).or_insert_with(|| AUTO.into());
        }
    }

    /// The options that CQL shows. They lack the default `SEARCH_MODE`, so that Cassandra takes a described schema.
    pub fn shown_options(&self) -> BTreeMap<String, String> {
        let mut options = self.options.clone();
        options.retain(|option, value| option != SEARCH_MODE || !value.eq_ignore_ascii_case(AUTO));
        options
    }

    /// The mode in force for a column of this type.
    fn search_mode(&self, ty: &Type) -> Result<SearchMode, ChangeError> {
        let is_long = matches!(ty, Type::Vector(_, elements) if *elements as usize >= APPROXIMATE_ELEMENTS_MIN);
        match self.options.get(SEARCH_MODE).map(|mode| mode.to_ascii_lowercase()).as_deref() {
            Some(AUTO) if is_long => Ok(SearchMode::Auto),
            None | Some(AUTO | "exact") => Ok(SearchMode::Exact),
            Some("approximate") => Ok(SearchMode::Approximate),
            Some(_) => impossible(format!("the option {SEARCH_MODE} is auto, exact or approximate")),
        }
    }

    /// The form of the index, for terms of this type.
    fn form(&self, ty: &Type) -> Result<Form, ChangeError> {
        let is_vector = self.is_of_vectors(ty);
        let allowed = match ty {
            _ if is_vector => &SAI_OPTIONS[TEXT_OPTIONS.len()..],
            Type::Native(Native::Blob) if self.class.is_some() && self.part != IndexPart::Entries => {
                return impossible("SAI takes no blob; a plain index does");
            }
            Type::Native(Native::Text | Native::Ascii)
                if self.part != IndexPart::Entries && matches!(self.column, IndexedColumn::Cell(_)) =>
            {
                &TEXT_OPTIONS
            }
            _ => &[],
        };
        let applies = |option: &str| allowed.contains(&option) || (is_vector && option == SEARCH_MODE);
        if let Some(option) = self.options.keys().find(|option| !applies(option)) {
            return impossible(format!(
                "the option {option} does not apply to an index of {ty}, or to a column of the key"
            ));
        }
        let Type::Vector(element, dimension) = ty else { return self.analyzer() };
        let function = self.options.get("similarity_function").map(|function| function.to_ascii_lowercase());
        match function.as_deref() {
            _ if !is_vector => self.analyzer(),
            _ if **element != Native::Float.into() => impossible("only a vector of floats has a similarity"),
            None | Some("cosine") if *dimension == 1 => impossible("a vector of one element has no useful cosine"),
            None | Some("cosine") => Ok(Form::Vectors(Similarity::Cosine)),
            Some("dot_product") => Ok(Form::Vectors(Similarity::DotProduct)),
            Some("euclidean") => Ok(Form::Vectors(Similarity::Euclidean)),
            Some(_) => impossible("the option similarity_function is cosine, dot_product or euclidean"),
        }
    }

    fn analyzer(&self) -> Result<Form, ChangeError> {
        Ok(Form::Terms(Analyzer {
            ignores_case: self.flag("case_sensitive")? == Some(false),
            normalizes: self.flag("normalize")? == Some(true),
            folds_to_ascii: self.flag("ascii")? == Some(true),
        }))
    }

    /// The part of a column of this type.
    fn part_of(&self, ty: &Type) -> Result<Part, ChangeError> {
        let is_collection = matches!(ty.thawed(), Type::List(_) | Type::Set(_) | Type::Map(..));
        match (self.part, ty) {
            _ if !ty.is_ordered() => impossible(format!("values of type {ty} have no order, which an index needs")),
            (_, Type::User(_)) => impossible("a user type must be frozen for an index"),
            (IndexPart::Whole, _) if !is_collection => Ok(Part::Whole),
            (IndexPart::Full, Type::Frozen(_)) if is_collection => Ok(Part::Whole),
            (_, Type::Frozen(_)) if is_collection => {
                impossible("a frozen collection is indexed whole: write full(column)")
            }
            (IndexPart::Values, _) if is_collection => Ok(Part::Values),
            (IndexPart::Keys, Type::Map(..)) => Ok(Part::Keys),
            (IndexPart::Entries, Type::Map(..)) => Ok(Part::Entries),
            (IndexPart::Keys | IndexPart::Entries, _) => impossible("keys(..) and entries(..) take a map"),
            (IndexPart::Full, _) => impossible("full(..) takes a frozen collection"),
            (IndexPart::Values | IndexPart::Whole, _) => {
                impossible("values(..) takes a collection, which has no other index")
            }
        }
    }
}

impl Table {
    /// The indexes by name. One whose column another node has dropped at the same time is left out.
    pub fn indexes(&self) -> impl Iterator<Item = (&Identifier, &IndexDefinition)> {
        let defined = self.indexes.iter().filter_map(|(name, register)| Some((name, register.definition.as_ref()?)));
        defined.filter(|(_, definition)| self.indexed_column(definition.column).is_some())
    }

    /// The column of this name, with its type.
    pub fn column_to_index(&self, name: &Identifier) -> Option<(IndexedColumn, &Type)> {
        let of_partition = (0..).zip(&self.partition_key).map(|(at, column)| (IndexedColumn::PartitionKey(at), column));
        let mut key =
            of_partition.chain((0..).zip(&self.clustering).map(|(at, column)| (IndexedColumn::Clustering(at), column)));
        let in_key = key.find(|(_, column)| column.name == *name).map(|(found, column)| (found, &column.ty));
        in_key.or_else(|| self.shown_columns().get(name).map(|column| (IndexedColumn::Cell(column.id.0), &column.ty)))
    }

    pub(crate) fn indexed_column(&self, column: IndexedColumn) -> Option<(&Identifier, &Type, Source)> {
        match column {
            IndexedColumn::PartitionKey(position) => {
                let (found, columns) = (self.partition_key.get(position)?, self.partition_key.len());
                Some((&found.name, &found.ty, Source::PartitionKey { position, columns }))
            }
            IndexedColumn::Clustering(position) => {
                let (found, columns) = (self.clustering.get(position)?, self.clustering_columns());
                Some((&found.name, &found.ty, Source::Clustering { position, columns }))
            }
            IndexedColumn::Cell(id) => {
                let found = self.columns.iter().find(|column| column.id == ColumnId(id))?;
                let source = if found.kind == ColumnKind::Static { Source::Static } else { Source::Regular };
                Some((&found.name, &found.ty, source(found.id)))
            }
        }
    }

    /// The text between the brackets of `CREATE INDEX`, such as `keys(tags)`.
    pub fn index_target(&self, definition: &IndexDefinition) -> String {
        let column = self.indexed_column(definition.column).map_or_else(String::new, |(name, ..)| name.to_string());
        match definition.part {
            IndexPart::Whole => column,
            IndexPart::Keys => format!("keys({column})"),
            IndexPart::Values => format!("values({column})"),
            IndexPart::Entries => format!("entries({column})"),
            IndexPart::Full => format!("full({column})"),
        }
    }

    /// The index that storage keeps for a definition; an error if the definition does not fit this table.
    pub fn index(&self, definition: &IndexDefinition) -> Result<Index, ChangeError> {
        self.index_with_mode(definition).map(|(index, _)| index)
    }

    fn index_with_mode(&self, definition: &IndexDefinition) -> Result<(Index, SearchMode), ChangeError> {
        let Some((_, ty, source)) = self.indexed_column(definition.column) else {
            return impossible("the column is gone");
        };
        let (part, form) = (definition.part_of(ty)?, Form::Terms(Analyzer::default()));
        let mut index = Index { id: IndexId(0), source, ty: ty.clone(), part, form };
        index.form = definition.form(index.term_type())?;
        let mode = definition.search_mode(ty)?;
        index.id = id_of(definition.column, part, index.form, mode);
        Ok((index, mode))
    }

    /// The indexes as storage keeps them.
    pub(crate) fn index_secondaries(&self) -> impl Iterator<Item = Secondary> {
        let indexes = self.indexes().filter_map(|(_, definition)| self.index_with_mode(definition).ok());
        indexes.map(|(index, mode)| Secondary::of_index(index, mode))
    }

    pub(crate) fn create_index(
        &mut self,
        name: &Identifier,
        definition: &IndexDefinition,
        era: u32,
        now: Timestamp,
    ) -> Result<(), ChangeError> {
        if self.kind != TableKind::Lww || self.has_entries() {
            return impossible("counters, buckets and typed tables have no indexes");
        }
        if matches!(definition.column, IndexedColumn::PartitionKey(_)) && self.partition_key.len() == 1 {
            return impossible("the only column of the partition key needs no index");
        }
        self.index(definition)?;
        let target = |of: &IndexDefinition| (of.column, of.part, of.class.is_some());
        if let Some((other, _)) = self.indexes().find(|(_, other)| target(other) == target(definition)) {
            return impossible(format!("index {other} is on {} already", self.index_target(definition)));
        }
        if self.indexes().count() >= limits::INDEXES_MAX {
            return impossible(format!("a table has at most {} indexes", limits::INDEXES_MAX));
        }
        if self.indexes.len() >= limits::INDEX_FACTS_MAX && !self.indexes.contains_key(name) {
            return impossible(format!("a table's indexes have at most {} names; reuse one", limits::INDEX_FACTS_MAX));
        }
        self.set_index(name, Some(definition.clone()), era, now);
        Ok(())
    }

    pub(crate) fn drop_index(&mut self, name: &Identifier, era: u32, now: Timestamp) -> Result<(), ChangeError> {
        if self.indexes().all(|(known, _)| known != name) {
            return impossible(format!("table {} has no index {name}", self.name));
        }
        self.set_index(name, None, era, now);
        Ok(())
    }

    /// The change wins over the known one, even if that came from a clock that was ahead.
    fn set_index(&mut self, name: &Identifier, definition: Option<IndexDefinition>, era: u32, now: Timestamp) {
        let changed = self.indexes.get(name).map_or(now, |known| now.max(known.changed.next()));
        self.indexes.insert(name.clone(), IndexRegister { era, changed, definition });
    }

    /// Refuses the drop or the rename of a column that has an index.
    pub(crate) fn check_not_indexed(&self, name: &Identifier) -> Result<(), ChangeError> {
        let column = self.column_to_index(name).map(|(column, _)| column);
        match self.indexes().find(|(_, definition)| Some(definition.column) == column) {
            Some((index, _)) => impossible(format!("column {name} has the index {index}; drop that first")),
            None => Ok(()),
        }
    }
}

/// The numbers are stored in index files, so they never change. `Auto` and `Approximate` have the same files, and so one id.
fn id_of(column: IndexedColumn, part: Part, form: Form, mode: SearchMode) -> IndexId {
    let hash = Canonical::of("kula.index");
    let hash = match column {
        IndexedColumn::PartitionKey(position) => hash.number(1).number(position as u64),
        IndexedColumn::Clustering(position) => hash.number(2).number(position as u64),
        IndexedColumn::Cell(id) => hash.number(3).number(id),
    };
    let hash = hash.number(match part {
        Part::Whole => 1,
        Part::Keys => 2,
        Part::Values => 3,
        Part::Entries => 4,
    });
    let form = match form {
        Form::Terms(Analyzer { ignores_case, normalizes, folds_to_ascii }) => {
            u64::from(ignores_case) | u64::from(normalizes) << 1 | u64::from(folds_to_ascii) << 2
        }
        Form::Vectors(Similarity::Cosine) => 100,
        Form::Vectors(Similarity::DotProduct) => 101,
        Form::Vectors(Similarity::Euclidean) => 102,
    };
    let with_codes = if mode == SearchMode::Exact { 0 } else { 100 };
    IndexId(hash.number(form + with_codes).hash_64())
}

impl Schema {
    /// The table that has the index of this name. If two nodes gave one name to two indexes, it is the first table by name.
    pub fn table_of_index(&self, keyspace: &str, index: &str) -> Option<&Arc<Table>> {
        let mut tables = self.tables_of(keyspace).map(|(_, table)| table);
        tables.find(|table| table.indexes().any(|(name, _)| name.as_str() == index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_of_vectors_has_the_id_of_format_4_unless_it_keeps_codes() {
        let id = |mode: Option<&str>, elements| {
            let (column, options) = (IndexedColumn::Cell(7), mode.map(|mode| (SEARCH_MODE.into(), mode.into())));
            let (class, options) = (Some("sai".into()), options.into_iter().collect());
            let definition = IndexDefinition { column, part: IndexPart::Whole, class, options };
            let ty = Type::Vector(Type::from(Native::Float).into(), elements);
            id_of(column, Part::Whole, definition.form(&ty).unwrap(), definition.search_mode(&ty).unwrap())
        };
        let hash = |form| IndexId(Canonical::of("kula.index").number(3).number(7).number(1).number(form).hash_64());
        assert_eq!([id(None, 384), id(Some("exact"), 384), id(Some("auto"), 127)], [hash(100); 3]);
        assert_eq!([id(Some("auto"), 128), id(Some("Approximate"), 2)], [hash(200); 2]);
    }
}

//! The catalog's one request: each change of the schema, its checks, and the delta that makes it. Pure.

use crate::Changed;
use kula_lattice::Join;
use kula_placement::{KeyspaceSettings, Ring};
use kula_schema::{
    ArchiveScope, ChangeError, Mask, RestoreSource, Schema, ShownName, Table, TableChange, TableDefinition,
    TableOptions, TypeChange, ViewDefinition,
};
use kula_types::{Name, NodeId, Seal, TableId, TableRanges, Timestamp};
use kula_values::{Field, Identifier, Type};
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Command {
    CreateKeyspace {
        name: Name,
        settings: KeyspaceSettings,
    },
    AlterKeyspace {
        name: Name,
        settings: KeyspaceSettings,
    },
    DropKeyspace {
        name: Name,
    },
    /// Table and masks are one change, so that no column is ever without its mask.
    CreateTable {
        keyspace: Name,
        definition: TableDefinition,
        masks: Vec<NewMask>,
    },
    AlterTable {
        keyspace: Name,
        name: Name,
        change: TableChange,
        masks: Vec<NewMask>,
    },
    DropTable {
        keyspace: Name,
        name: ShownName,
    },
    CreateType {
        keyspace: Name,
        name: Identifier,
        fields: Vec<Field>,
    },
    AlterType {
        keyspace: Name,
        name: Identifier,
        change: TypeChange,
    },
    /// Gives a field the next position of a type. From cluster format 8 on, where it needs no `FieldClaim`.
    AddField {
        keyspace: Name,
        name: Identifier,
        field: Field,
    },
    DropType {
        keyspace: Name,
        name: Identifier,
    },
    CreateView {
        table: TableId,
        name: Name,
        definition: ViewDefinition,
        options: TableOptions,
    },
    AlterView {
        table: TableId,
        name: Name,
        options: TableOptions,
    },
    DropView {
        table: TableId,
        name: Name,
    },
    /// Publishes a phase of a seal round.
    AdvanceSeals {
        scope: Vec<TableRanges>,
        seal: Seal,
        /// The epoch below which the grace begins with this seal; None if an unfinished batch may be out of sight.
        remembers: Option<u32>,
        /// Whether this is a fence for which some member has not given its word.
        lacks_words: bool,
    },
    /// Has the next round of these tables, or every round, wait for the guests of all members.
    AwaitGuests {
        tables: Vec<TableId>,
        is_for_good: bool,
    },
    SetArchive {
        scope: ArchiveScope,
        at: Timestamp,
    },
    /// Creates an empty copy of a table of the schema `earlier`, unless there is a table called `name`.
    RecreateTable {
        earlier: Arc<Schema>,
        table: Arc<Table>,
        name: Name,
    },
    /// Prepares `target` for the rows of `source`.
    BeginRestore {
        target: TableId,
        source: Arc<Table>,
        attempt: RestoreAttempt,
        at: Timestamp,
    },
    /// Finishes the attempt that the schema `seen` has, and no later one.
    FinishRestore {
        seen: Arc<Schema>,
        target: TableId,
        source: RestoreSource,
    },
    /// Records that `node` knows of the restores that it has missed according to `seen`.
    InformOfRestores {
        seen: Arc<Schema>,
        target: TableId,
        node: NodeId,
    },
    /// Joins the schema of a backup. The ring must have the settings of its keyspaces.
    Join {
        schema: Arc<Schema>,
    },
    /// Changes nothing. It ends after the changes that this node has begun or that its ring has decided, once every live node has them.
    Agree,
    /// Changes nothing. It ends once this node has the schema of a majority, by which a statement can be refused or found void.
    TakeMajority,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewMask {
    pub column: Identifier,
    /// The column's type when the mask's arguments were checked.
    pub ty: Type,
    /// The new mask; `None` drops the present one.
    pub mask: Option<Mask>,
}

/// The fields of a new `kula_schema::RestoreRecord`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreAttempt {
    pub source: RestoreSource,
    pub sources: Option<String>,
    pub absent: BTreeSet<NodeId>,
    pub epoch: u32,
}

impl Command {
    /// Joins `seal` into that of all tokens of these tables.
    pub fn advance_seals(tables: Vec<TableId>, seal: Seal) -> Command {
        let remembers = seal.sealed.map(|sealed| sealed.epoch);
        Command::AdvanceSeals { scope: vec![TableRanges::whole(tables)], seal, remembers, lacks_words: false }
    }

    /// The label in the metrics of the mailbox, which dashboards know from earlier releases.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Command::CreateKeyspace { .. } => "CreateKeyspace",
            Command::AlterKeyspace { .. } => "AlterKeyspace",
            Command::DropKeyspace { .. } => "DropKeyspace",
            Command::CreateTable { .. } => "CreateTable",
            Command::AlterTable { .. } => "AlterTable",
            Command::DropTable { .. } => "DropTable",
            Command::CreateType { .. } => "CreateType",
            Command::AlterType { .. } | Command::AddField { .. } => "AlterType",
            Command::DropType { .. } => "DropType",
            Command::AdvanceSeals { .. } => "AdvanceSeals",
            Command::AwaitGuests { .. } => "AwaitGuests",
            Command::Agree => "Agree",
            Command::TakeMajority => "TakeMajority",
            Command::CreateView { .. }
            | Command::AlterView { .. }
            | Command::DropView { .. }
            | Command::SetArchive { .. }
            | Command::RecreateTable { .. }
            | Command::BeginRestore { .. }
            | Command::FinishRestore { .. }
            | Command::InformOfRestores { .. }
            | Command::Join { .. } => "Restore",
        }
    }

    /// The delta that makes the change in `schema`, and the result. The settings of keyspaces are the ring's part.
    pub fn delta(&self, schema: &Schema, ring: &Ring, now: Timestamp) -> Result<(Schema, Changed), ChangeError> {
        let current = |table: &TableId| schema.current(*table).ok_or_else(|| gone("the view's table"));
        let change_view = |table, name, options| match current(table)? {
            table if table.views().any(|(known, _)| known == name) => Ok(schema.change_view(table, name, options)),
            _ => Err(gone(&format!("materialized view {name}"))),
        };
        Ok(match self {
            Command::CreateKeyspace { name, .. } => {
                name.clone().of_keyspace().map_err(|error| ChangeError::Impossible { problem: error.to_string() })?;
                let (delta, keyspace) = schema.create_keyspace(name, now)?;
                (delta, Changed::Keyspace(keyspace))
            }
            Command::AlterKeyspace { name, .. } => {
                let unknown = || ChangeError::UnknownKeyspace { keyspace: name.clone() };
                (Schema::default(), Changed::Keyspace(schema.keyspace(name.as_str()).ok_or_else(unknown)?.clone()))
            }
            Command::DropKeyspace { name } => (schema.drop_keyspace(name)?, Changed::Dropped),
            Command::CreateTable { keyspace, definition, masks } => {
                masked(schema.create_table(keyspace, definition, now)?, masks)?
            }
            Command::AlterTable { keyspace, name, change, masks } => {
                let recorded = |columns: &[Identifier], at| schema.drop_columns(keyspace, name, columns.to_vec(), at);
                let altered = match change {
                    TableChange::Truncate { .. } => schema.truncate_table(keyspace, name, now),
                    TableChange::DropColumns(columns) => recorded(columns, now),
                    TableChange::DropColumnsAt(columns, at) => recorded(columns, *at),
                    change => schema.alter_table(keyspace, name, change, now),
                };
                let (altered, before) = (altered?, schema.resolve(keyspace.as_str(), name.as_str()));
                // Writes at `ANY` are not noted while a grace covers them.
                let loses_grace = before.is_ok_and(|it| it.outlasts_late_guests()) && !altered.1.outlasts_late_guests();
                let (id, (mut delta, changed)) = (altered.1.id, masked(altered, masks)?);
                if loses_grace {
                    delta.join(schema.await_guests(|table| table.id == id));
                }
                (delta, changed)
            }
            Command::DropTable { keyspace, name } => (schema.drop_table(keyspace, name)?, Changed::Dropped),
            Command::CreateType { keyspace, name, fields } => {
                let (delta, ty) = schema.create_type(keyspace, name, fields.clone(), now)?;
                (delta, Changed::Type(ty))
            }
            Command::AlterType { keyspace, name, change } => {
                (schema.alter_type(keyspace, name, change, now)?, Changed::Altered)
            }
            Command::AddField { .. } if !ring.orders_schema_changes() => {
                return Err(ChangeError::FeatureNotFinalized { feature: "fields without a claim" });
            }
            Command::AddField { keyspace, name, field } => {
                let change = TypeChange::Add(schema.claim_field(keyspace, name, field.clone())?);
                (schema.alter_type(keyspace, name, &change, now)?, Changed::Altered)
            }
            Command::Agree | Command::TakeMajority => (Schema::default(), Changed::Altered),
            Command::DropType { keyspace, name } => (schema.drop_type(keyspace, name)?, Changed::Dropped),
            Command::CreateView { table, name, definition, options } => {
                (schema.create_view(current(table)?, name, definition.clone(), options)?, Changed::Altered)
            }
            Command::AlterView { table, name, options } => (change_view(table, name, Some(options))?, Changed::Altered),
            Command::DropView { table, name } => (change_view(table, name, None)?, Changed::Dropped),
            Command::AwaitGuests { tables, is_for_good: true } => {
                (schema.await_guests_for_good(tables.clone()), Changed::Seals)
            }
            Command::AwaitGuests { tables, .. } => (schema.await_guests(|it| tables.contains(&it.id)), Changed::Seals),
            Command::AdvanceSeals { scope, seal, remembers, lacks_words } => {
                let delta = match *lacks_words {
                    true => schema.fence_without_words(scope, *seal),
                    false => schema.advance_ranges(scope, *seal, *remembers, now),
                };
                (delta, Changed::Seals)
            }
            Command::SetArchive { scope, at } => (schema.change_archive(scope.clone(), *at), Changed::Altered),
            Command::RecreateTable { earlier, table, name } => {
                match schema.resolve(table.keyspace.as_str(), name.as_str()) {
                    Ok(_) => (Schema::default(), Changed::Restored),
                    Err(_) => (schema.recreate_table(earlier, table, name, now)?, Changed::Restored),
                }
            }
            Command::BeginRestore { target, source, attempt, at } => {
                let mut delta = schema.unseal_for_restore(*target, source, *at);
                let RestoreAttempt { source, sources, absent, epoch } = attempt;
                delta.join(schema.begin_restore_in(*epoch, *target, *source, sources.as_deref(), absent, *at));
                (delta, Changed::Restored)
            }
            Command::FinishRestore { seen, target, source } => {
                (seen.finish_restore(*target, *source), Changed::Restored)
            }
            Command::InformOfRestores { seen, target, node } => {
                (seen.inform_of_restores(*target, *node), Changed::Restored)
            }
            Command::Join { schema: other }
                if other.lacks_closed_definition_of(schema) || schema.lacks_closed_definition_of(other) =>
            {
                let problem = "the schema is outdated or another cluster's, so the join would drop definitions".into();
                return Err(ChangeError::Impossible { problem });
            }
            Command::Join { schema: other } => (Schema::clone(other), Changed::Restored),
        })
    }

    /// Whether the command can conflict with another, and so needs a majority. The ring alone decides a keyspace's settings.
    pub(crate) fn is_statement(&self) -> bool {
        match self {
            Command::CreateKeyspace { .. }
            | Command::DropKeyspace { .. }
            | Command::CreateTable { .. }
            | Command::AlterTable { .. }
            | Command::DropTable { .. }
            | Command::CreateType { .. }
            | Command::AlterType { .. }
            | Command::AddField { .. }
            | Command::DropType { .. }
            | Command::CreateView { .. }
            | Command::AlterView { .. }
            | Command::DropView { .. }
            | Command::RecreateTable { .. }
            | Command::TakeMajority => true,
            Command::AlterKeyspace { .. }
            | Command::AdvanceSeals { .. }
            | Command::AwaitGuests { .. }
            | Command::SetArchive { .. }
            | Command::BeginRestore { .. }
            | Command::FinishRestore { .. }
            | Command::InformOfRestores { .. }
            | Command::Join { .. }
            | Command::Agree => false,
        }
    }

    /// Whether a statement can be forced. A keyspace needs the ring, and no join can undo two fields in one position.
    pub(crate) fn can_merge(&self) -> bool {
        self.is_statement() && !matches!(self, Command::CreateKeyspace { .. } | Command::AddField { .. })
    }

    /// Whether the command creates what `schema` has already, so that it changes nothing.
    pub(crate) fn creates_known_name(&self, schema: &Schema) -> bool {
        match self {
            Command::CreateKeyspace { name, .. } => schema.keyspace(name.as_str()).is_some(),
            Command::CreateTable { keyspace, definition, .. } => {
                schema.resolve(keyspace.as_str(), definition.name.as_str()).is_ok()
            }
            Command::CreateType { keyspace, name, .. } => schema.user_type(keyspace.as_str(), name.as_str()).is_some(),
            _ => false,
        }
    }

    /// The keyspace from which the command removes rows, values or a feed's changes; None if it removes none.
    pub fn emptied_keyspace(&self, schema: &Schema, now: Timestamp) -> Option<&Name> {
        match self {
            Command::DropKeyspace { name: keyspace } | Command::DropTable { keyspace, .. } => Some(keyspace),
            Command::AlterTable { keyspace, name, change, .. } => match change {
                TableChange::Truncate { .. } | TableChange::DropColumns(_) | TableChange::DropColumnsAt(..) => {
                    Some(keyspace)
                }
                TableChange::Options(_) => {
                    schema.resolve(keyspace.as_str(), name.as_str()).ok()?.options.cdc_since()?;
                    let (_, altered) = schema.alter_table(keyspace, name, change, now).ok()?;
                    altered.options.cdc_since().is_none().then_some(keyspace)
                }
                TableChange::AddColumns(_)
                | TableChange::RenameColumns(_)
                | TableChange::CreateIndex(..)
                | TableChange::DropIndex(_) => None,
            },
            _ => None,
        }
    }

    /// Whether a full schema refuses the command. Drops, seals and restores always pass, because they are the way back.
    pub(crate) fn needs_room(&self) -> bool {
        use TableChange::{AddColumns, CreateIndex, Options, RenameColumns};
        matches!(
            self,
            Command::CreateTable { .. }
                | Command::AlterTable { change: Options(_) | AddColumns(_) | RenameColumns(_) | CreateIndex(..), .. }
                | Command::CreateType { .. }
                | Command::AlterType { .. }
                | Command::AddField { .. }
                | Command::CreateView { .. }
                | Command::AlterView { .. }
        )
    }
}

/// Adds masks to the delta of a table.
fn masked((delta, table): (Schema, Arc<Table>), masks: &[NewMask]) -> Result<(Schema, Changed), ChangeError> {
    if masks.is_empty() {
        return Ok((delta, Changed::Table(table)));
    }
    let checked = |NewMask { column, ty, mask }: &NewMask| match table.column_to_index(column) {
        Some((_, present)) if present == ty => Ok((column.clone(), mask.clone())),
        _ => Err(gone(&format!("column {column} of type {ty}"))),
    };
    Ok((Schema::mask_columns(&table, masks.iter().map(checked).collect::<Result<_, _>>()?)?, Changed::Table(table)))
}

fn gone(what: &str) -> ChangeError {
    ChangeError::Impossible { problem: format!("{what} was dropped meanwhile") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_placement::RingFacts;
    use kula_types::{Horizon, Token, TokenSpan};

    const UPPER: TokenSpan = TokenSpan { first: Token(0), last: Token::MAX };
    const HORIZON: Option<Horizon> = Some(Horizon { epoch: 3, date: Timestamp::MIN });

    #[test]
    fn a_claim_whose_position_a_field_has_taken_after_finalizing_is_refused() {
        let ring = Ring::new(RingFacts { format: 8, ..crate::scripts::ring_of(1).facts().clone() }).unwrap();
        let (mut schema, keyspace, name) = (Schema::first(), "kv".parse().unwrap(), "u".parse().unwrap());
        let field = |name: &str| Field::new(name.parse().unwrap(), Type::TEXT);
        schema.join(schema.create_type(&keyspace, &name, vec![field("a")], Timestamp::MIN).unwrap().0);
        let change = TypeChange::Add(schema.claim_field(&keyspace, &name, field("b")).unwrap());
        let claimed = Command::AlterType { keyspace: keyspace.clone(), name: name.clone(), change };
        let mut completed = schema.clone();
        completed.join(claimed.delta(&schema, &ring, Timestamp::MIN).unwrap().0);
        assert!(claimed.delta(&completed, &ring, Timestamp::MIN).is_ok(), "another node has completed the claim");
        let added = Command::AddField { keyspace, name, field: field("c") };
        schema.join(added.delta(&schema, &ring, Timestamp::MIN).unwrap().0);
        assert!(claimed.delta(&schema, &ring, Timestamp::MIN).is_err());
    }

    /// The first table after a phase was published for these groups of its tokens.
    fn advanced(groups: &[TokenSpan], seal: Seal, lacks_words: bool) -> Result<Arc<Table>, ChangeError> {
        let ring = crate::scripts::ring_of(1);
        let mut schema = Schema::first();
        let table = schema.resolve("kv", "default").unwrap().id;
        let scope = groups.iter().map(|span| TableRanges { tables: vec![table], tokens: (*span).into() }).collect();
        let command = Command::AdvanceSeals { scope, seal, remembers: None, lacks_words };
        schema.join(command.delta(&schema, &ring, Timestamp::MIN)?.0);
        Ok(schema.table(table).unwrap().clone())
    }

    #[test]
    fn only_a_fence_that_lacks_words_is_marked_and_it_stays_within_its_scope() {
        for (fenced, lacks_words, unheard) in [(HORIZON, true, 3), (HORIZON, false, 0), (None, true, 0)] {
            let seal = Seal { opened: HORIZON, fenced, ..Seal::default() };
            let table = advanced(&[UPPER], seal, lacks_words).unwrap();
            assert_eq!([-1, 0].map(|token| table.unheard_at(Token(token)).len()), [0, unheard]);
            assert_eq!([-1, 0].map(|token| table.seal_at(Token(token))), [Seal::default(), seal]);
        }
    }
}

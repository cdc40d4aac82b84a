//! `MASKED WITH` and `DROP MASKED`. Pure.

use super::{Action, Alteration, Catalog, Plan, impossible, resolve::Resolved};
use crate::{
    definitions::{Definitions, Table},
    function::Masking,
    markers::{Datum, Markers},
    moment::Moment,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, Statement, TermKind},
    term::{Context, Label, NoInputs, Preparer},
};
use kula_catalog::{Command, NewMask};
use kula_lattice::Join;
use kula_schema::{Mask, Schema, TableChange, TableOptions};
use kula_types::Timestamp;
use kula_values::Identifier;

/// Bytes of an argument, which the schema keeps.
const ARGUMENT_BYTES_MAX: usize = 16 << 10;

/// Columns, each with the text of its mask's call; None drops the mask.
pub(super) type NewMasks = Vec<(Identifier, Option<String>)>;

impl Plan {
    /// Adds the statement's masks to its command. Both become one change, so that no column is ever without its mask.
    pub(super) fn with_masks(
        &self,
        catalog: &Catalog,
        resolved: Option<Resolved>,
        now: Timestamp,
    ) -> Result<Option<Resolved>, Reason> {
        let (schema, mut masks) = (&catalog.schema, self.masks.clone());
        let (delta, table) = match (&self.action, resolved.as_ref().map(|it| &it.command)) {
            _ if masks.is_empty() => return Ok(resolved),
            (_, Some(Command::CreateTable { keyspace, definition, .. })) => {
                schema.create_table(keyspace, definition, now).map_err(impossible)?
            }
            (_, Some(Command::AlterTable { keyspace, name, change: change @ TableChange::AddColumns(added), .. })) => {
                masks.retain(|(column, _)| added.iter().any(|(it, _)| it.name == *column));
                schema.alter_table(keyspace, name, change, now).map_err(impossible)?
            }
            (Action::AlterTable(name, Alteration::Mask { .. }), _)
                if let Ok(table) = schema.resolve(self.keyspace.as_str(), name.as_str()) =>
            {
                let has_mask = |column| table.masks().any(|(masked, _)| masked == column);
                masks.retain(|(name, new)| {
                    table.column_to_index(name).is_some_and(|(column, _)| new.is_some() || has_mask(column))
                });
                (Schema::default(), table)
            }
            _ => return Ok(resolved),
        };
        if masks.is_empty() {
            return Ok(resolved);
        }
        let mut after = Schema::clone(schema);
        after.join(delta);
        let (keyspace, definitions) = (self.keyspace.as_str(), Definitions::of(&after.excerpt(&[&table])));
        let scope = Scope { definitions: &definitions, keyspace: Some(keyspace) };
        let shown = Table::stored(keyspace, table.name.as_str(), after.table(table.id).unwrap_or(&table));
        let moment = Moment::new(now, 0, catalog.ring.partitioner);
        let checked = |(column, call): (Identifier, Option<String>)| {
            let mask = call.map(|call| mask(scope, &shown, &column, &call, &moment)).transpose();
            let mask = mask.map_err(|refusal| *refusal.reason)?;
            let unknown = || impossible(format!("table {} has no column {column}", table.name));
            let ty = table.column_to_index(&column).ok_or_else(unknown)?.1.clone();
            Ok(NewMask { column, ty, mask })
        };
        let checked = masks.into_iter().map(checked).collect::<Result<_, Reason>>()?;
        let mut resolved = resolved.unwrap_or_else(|| {
            let (keyspace, change) = (self.keyspace.clone(), TableChange::Options(TableOptions::default()));
            Command::AlterTable { keyspace, name: table.name.clone(), change, masks: Vec::new() }.into()
        });
        if let Command::CreateTable { masks, .. } | Command::AlterTable { masks, .. } = &mut resolved.command {
            *masks = checked;
        }
        resolved.command.delta(schema, &catalog.ring, now).map_err(impossible)?;
        Ok(Some(resolved))
    }
}

/// The mask that a call such as `mask_inner(1, null)` gives a column.
fn mask(scope: Scope, table: &Table, column: &Identifier, call: &str, moment: &Moment) -> Result<Mask, Refusal> {
    let refused = |problem: String| Refusal::from(impossible(format!("the mask of column {column} {problem}")));
    let text = format!("SELECT {call} FROM t");
    let (Ok(Statement::Select(select)), Some(masked)) =
        (syntax::parse(&text).map(|it| it.statement), table.column(column.as_str()))
    else {
        return Err(refused("is no call of a function".into()));
    };
    let Some(TermKind::Call(call)) = select.selectors.first().map(|it| &it.term.kind) else {
        return Err(refused("is no call of a function".into()));
    };
    let is_native = call.function.keyspace.as_ref().is_none_or(|keyspace| keyspace.text == "system");
    let function = Masking::named(&call.function.name.text).filter(|_| is_native);
    let function = function.ok_or_else(|| {
        refused(
            "is one of the functions mask_null, mask_default, mask_replace, mask_inner, mask_outer and mask_hash"
                .into(),
        )
    })?;
    let (name, ty) = (function.name(), &masked.ty);
    let signature = function.signature(ty, call.arguments.len());
    let (types, returns) =
        signature.ok_or_else(|| refused(format!("cannot be {name} with these arguments, for a value of type {ty}")))?;
    if returns != *ty {
        return Err(refused(format!("must have its type {ty}, and {name} returns {returns}")));
    }
    let (mut markers, mut arguments) = (Markers::default(), Vec::new());
    for (position, (argument, ty)) in call.arguments.iter().zip(&types).enumerate() {
        let mut preparer = Preparer { scope, table, markers: &mut markers, inputs: &mut NoInputs };
        let term = preparer.term(argument, &Label::Argument(name, position + 1), ty)?;
        arguments.push(match term.evaluate(Context { bound: &[], inputs: &[], moment })? {
            Datum::Value(value) if value.len() <= ARGUMENT_BYTES_MAX => Some(value.to_vec()),
            Datum::Null => None,
            Datum::Unset => return Err(refused("takes no bind marker".into())),
            Datum::Value(_) => {
                return Err(refused(format!("takes constants of up to {ARGUMENT_BYTES_MAX} bytes")));
            }
        });
    }
    function.apply(ty, None, &arguments)?;
    Ok(Mask::new(name.into(), arguments))
}

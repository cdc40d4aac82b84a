//! `ALTER TYPE`. Pure.

use super::{
    Catalog, Declared, Plan, impossible,
    prepare::{declared, parsed},
    resolve::{ANY_TIME, Resolved},
};
use crate::{
    refusal::{Reason, Refusal},
    syntax,
};
use kula_catalog::Command;
use kula_schema::{NewColumn, TypeChange};
use kula_values::{Field, Identifier};

#[derive(Clone, Debug)]
pub(super) enum Alteration {
    Add { if_not_exists: bool, field: Declared },
    Rename { if_exists: bool, fields: Vec<(Identifier, Identifier)> },
}

impl Alteration {
    pub fn of(change: &syntax::TypeChange) -> Result<Alteration, Refusal> {
        match change {
            syntax::TypeChange::Add { if_not_exists, field } => {
                Ok(Alteration::Add { if_not_exists: *if_not_exists, field: declared(&field.name, &field.ty)? })
            }
            syntax::TypeChange::Rename { if_exists, fields } => {
                let fields = fields.iter().map(|rename| Ok((parsed(&rename.from)?, parsed(&rename.to)?)));
                Ok(Alteration::Rename { if_exists: *if_exists, fields: fields.collect::<Result<_, Refusal>>()? })
            }
            syntax::TypeChange::Type(field) => {
                Err(Refusal::at(field.name.at, impossible("the type of a field never changes; add another field")))
            }
        }
    }
}

impl Plan {
    pub(super) fn alter_type(
        &self,
        Catalog { schema, ring }: &Catalog,
        name: &Identifier,
        alteration: &Alteration,
    ) -> Result<Option<Resolved>, Reason> {
        let Some(ty) = schema.user_type(self.keyspace.as_str(), name.as_str()) else {
            return self.unless_conditional(self.no_type(schema, name));
        };
        let has = |field: &Identifier| ty.position(field.as_str()).is_some();
        let change = match alteration {
            Alteration::Add { if_not_exists: true, field } if has(&field.name) => return Ok(None),
            Alteration::Add { field, .. } => {
                let field = self.column(schema, field).map(|NewColumn { name, ty }| Field::new(name, ty))?;
                let claim = schema.claim_field(&self.keyspace, name, field.clone()).map_err(impossible)?;
                if ring.orders_schema_changes() {
                    let (keyspace, name) = (self.keyspace.clone(), name.clone());
                    return Ok(Some(Command::AddField { keyspace, name, field }.into()));
                }
                TypeChange::Add(claim)
            }
            Alteration::Rename { if_exists, fields } => {
                let is_change =
                    |(from, to): &&(Identifier, Identifier)| if has(from) { from != to } else { !if_exists };
                match Vec::from_iter(fields.iter().filter(is_change).cloned()) {
                    fields if fields.is_empty() => return Ok(None),
                    fields => TypeChange::Rename(fields),
                }
            }
        };
        schema.alter_type(&self.keyspace, name, &change, ANY_TIME).map_err(impossible)?;
        Ok(Some(Command::AlterType { keyspace: self.keyspace.clone(), name: name.clone(), change }.into()))
    }
}

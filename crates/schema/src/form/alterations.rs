//! The stored form of a user type's changes, and of the claim of a position.

use super::{SchemaFormError, check, types::TypeForm};
use crate::{FieldClaim, limits, type_changes::Alterations};
use kula_types::{Name, Timestamp};
use kula_values::{Field, Identifier};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AlterationsForm {
    added: Vec<AddedForm>,
    renamed: BTreeMap<usize, (Timestamp, Identifier)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AddedForm {
    name: Identifier,
    #[serde(rename = "type")]
    ty: TypeForm,
}

impl AddedForm {
    fn of(field: &Field) -> AddedForm {
        AddedForm { name: field.name.clone(), ty: TypeForm::of(&field.ty) }
    }

    fn read(self, keyspace: &Name) -> Result<Field, SchemaFormError> {
        Ok(Field::new(self.name, self.ty.read(keyspace)?))
    }
}

impl AlterationsForm {
    /// The stored changes; None for a type that was never altered, so that earlier releases read its form.
    pub(super) fn of(alterations: &Alterations) -> Option<AlterationsForm> {
        let (added, renamed) = (alterations.added.iter().map(AddedForm::of).collect(), alterations.renamed.clone());
        (*alterations != Alterations::default()).then_some(AlterationsForm { added, renamed })
    }

    pub(super) fn read(self, keyspace: &Name) -> Result<Alterations, SchemaFormError> {
        check("a type has too many fields", self.added.len().max(self.renamed.len()) <= limits::COLUMNS_MAX)?;
        let added = self.added.into_iter().map(|field| field.read(keyspace)).collect::<Result<_, _>>()?;
        Ok(Alterations { added, renamed: self.renamed })
    }
}

impl FieldClaim {
    /// The field, as it is stored under the claim's `key`.
    pub fn value(&self) -> Result<Vec<u8>, SchemaFormError> {
        Ok(serde_json::to_vec(&AddedForm::of(&self.field))?)
    }

    /// The claim of the same position that has this `value`.
    pub fn with_value(&self, keyspace: &Name, value: &[u8]) -> Result<FieldClaim, SchemaFormError> {
        Ok(FieldClaim { field: serde_json::from_slice::<AddedForm>(value)?.read(keyspace)?, ..*self })
    }
}

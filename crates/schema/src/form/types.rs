//! Types in the stored form: the CQL text alone, or, if it names user types, with their definitions. So each column can be
//! read without the rest of the schema.

use super::SchemaFormError;
use kula_types::Name;
use kula_values::{Field, Identifier, Type, UserType};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum TypeForm {
    Plain(String),
    Defined(DefinedForm),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DefinedForm {
    text: String,
    /// The user types that the text names, each after those that it is made of.
    user_types: Vec<UserTypeForm>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserTypeForm {
    name: Identifier,
    fields: Vec<FieldForm>,
}

/// A field whose type names user types that come before.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FieldForm {
    name: Identifier,
    #[serde(rename = "type")]
    text: String,
}

impl TypeForm {
    pub(super) fn of(ty: &Type) -> TypeForm {
        let mut user_types: Vec<UserTypeForm> = Vec::new();
        for user in ty.user_types() {
            if user_types.iter().all(|known| known.name != user.name) {
                let field = |field: &Field| FieldForm { name: field.name.clone(), text: field.ty.to_string() };
                let fields = user.fields.iter().map(field).collect();
                user_types.push(UserTypeForm { name: user.name.clone(), fields });
            }
        }
        match user_types.is_empty() {
            true => TypeForm::Plain(ty.to_string()),
            false => TypeForm::Defined(DefinedForm { text: ty.to_string(), user_types }),
        }
    }

    /// The type in a keyspace.
    pub(super) fn read(self, keyspace: &Name) -> Result<Type, SchemaFormError> {
        let DefinedForm { text, user_types } = match self {
            TypeForm::Plain(text) => DefinedForm { text, user_types: Vec::new() },
            TypeForm::Defined(defined) => defined,
        };
        let mut known: Vec<Arc<UserType>> = Vec::new();
        for UserTypeForm { name, fields } in user_types {
            let field = |FieldForm { name, text }| Ok(Field::new(name, parse(&text, &known)?));
            let fields = fields.into_iter().map(field).collect::<Result<_, SchemaFormError>>()?;
            let ty = Type::user(UserType { keyspace: keyspace.clone(), name, fields })?;
            known.extend(ty.user_types().last().map(|user| Arc::clone(user)));
        }
        parse(&text, &known)
    }
}

fn parse(text: &str, known: &[Arc<UserType>]) -> Result<Type, SchemaFormError> {
    Ok(Type::parse(text, &|_, name| known.iter().find(|user| user.name.as_str() == name).cloned())?)
}

//! `ALTER TYPE`: the fields that a user type has gained, their new names, and the types of columns that follow from them.
//!
//! Stored facts keep each type as it was declared, so no id changes. The present types are derived after each join.
//! A value stores its fields by position, so a position needs an agreement before it is used: see `FieldClaim`.

use crate::{
    ChangeError, Schema, Table,
    canonical::Canonical,
    change::impossible,
    eras::era_of,
    ids::TypeId,
    user_types::{TypeDefinition, TypeFact},
};
use kula_lattice::Join;
use kula_types::{Name, Timestamp};
use kula_values::{Field, Identifier, Order, Type, UserType};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TypeChange {
    /// The claim must be the one that the cluster has agreed on for its `FieldClaim::key`.
    Add(FieldClaim),
    /// New names of fields by the present ones. All change at once, so two fields can swap their names.
    Rename(Vec<(Identifier, Identifier)>),
}

/// A field that asks for the next position of a user type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FieldClaim {
    pub(crate) ty: TypeId,
    pub(crate) era: u32,
    pub(crate) position: usize,
    pub(crate) field: Field,
}

impl FieldClaim {
    /// Equal for the claims that compete for one position. It has the era of the type, which the id lacks.
    pub fn key(&self) -> Vec<u8> {
        [&self.ty.0[..], &(u64::from(self.era) << 32 | self.position as u64).to_be_bytes()].concat()
    }
}

/// All changes of one type.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Alterations {
    /// The fields after the declared ones. Positions are agreed, so of two lists one begins with the other.
    pub added: Vec<Field>,
    /// The latest rename of each position, with its time.
    pub renamed: BTreeMap<usize, (Timestamp, Identifier)>,
}

impl Alterations {
    pub fn join(&mut self, theirs: Alterations) {
        if (theirs.added.len(), &theirs.added) > (self.added.len(), &self.added) {
            self.added = theirs.added;
        }
        for (position, rename) in theirs.renamed {
            if self.renamed.get(&position) < Some(&rename) {
                self.renamed.insert(position, rename);
            }
        }
    }

    /// Adds nothing for a type that was never altered.
    pub fn hashed(&self, hash: Canonical) -> Canonical {
        let added =
            |hash: Canonical, field: &Field| hash.text("added").text(field.name.as_str()).text(&field.ty.to_string());
        self.renamed.iter().fold(self.added.iter().fold(hash, added), |hash, (position, (at, name))| {
            hash.text("renamed").number(*position as u64).number(at.micros().cast_unsigned()).text(name.as_str())
        })
    }
}

/// The altered types of one keyspace.
pub(crate) struct AlteredTypes<'a>(Vec<&'a TypeDefinition>);

impl<'a> AlteredTypes<'a> {
    pub fn among(definitions: impl Iterator<Item = &'a TypeDefinition>) -> Self {
        let mut altered = Vec::from_iter(definitions.filter(|it| it.alterations != Alterations::default()));
        // Types of one name must be tried in the same order on every node.
        altered.sort_unstable_by_key(|it| it.id);
        AlteredTypes(altered)
    }

    /// The table with the present types.
    pub fn table(&self, declared: Arc<Table>) -> Arc<Table> {
        if self.0.is_empty() {
            declared
        } else {
            with_types(declared, &|ty, may_grow| {
                ty.map_user_types(&mut |it| self.within(it, may_grow, &mut Vec::new()))
            })
        }
    }

    pub fn user_type(&self, declared: &UserType) -> UserType {
        self.within(declared, true, &mut Vec::new())
    }

    /// `enclosing` names the types around this one. Two nodes may have added two types to each other, and the inner one then
    /// stays as it was declared.
    fn within(&self, declared: &UserType, may_grow: bool, enclosing: &mut Vec<Identifier>) -> UserType {
        if enclosing.contains(&declared.name) {
            return declared.clone();
        }
        let mut fields = declared.fields.clone();
        if let Some(definition) = self.0.iter().find(|definition| definition.has_version(declared)) {
            let added = definition.fields().skip(fields.len()).filter(|_| may_grow);
            fields.extend(added.map(|field| Field::added(field.name.clone(), field.ty.clone())));
            for (position, field) in fields.iter_mut().enumerate() {
                if let Some((_, name)) = definition.alterations.renamed.get(&position) {
                    *field = field.clone().renamed(name.clone());
                }
            }
            tell_twins_apart(&mut fields);
        }
        enclosing.push(declared.name.clone());
        fields
            .iter_mut()
            .for_each(|field| field.ty = field.ty.map_user_types(&mut |it| self.within(it, may_grow, enclosing)));
        enclosing.pop();
        declared.with_fields(fields)
    }
}

/// Two nodes may have given one name to two fields at the same time. The later position is shown as `name@position`.
fn tell_twins_apart(fields: &mut [Field]) {
    for position in 1..fields.len() {
        if fields[..position].iter().any(|field| field.name == fields[position].name)
            && let Ok(name) = format!("{:.200}@{position}", fields[position].name.as_str()).parse()
        {
            fields[position] = fields[position].clone().renamed(name);
        }
    }
}

/// The table with each type replaced that contains a user type. `replace` is told whether the column may gain fields: they would
/// change the bytes of a partition key, and the order of a descending column. Only a race with `CREATE TABLE` offers them one.
pub(crate) fn with_types(mut table: Arc<Table>, replace: &dyn Fn(&Type, bool) -> Type) -> Arc<Table> {
    if table.types().any(|ty| !matches!(ty, Type::Native(_)) && !ty.user_types().is_empty()) {
        let Table { partition_key, clustering, columns, .. } = Arc::make_mut(&mut table);
        partition_key.iter_mut().for_each(|column| column.ty = replace(&column.ty, false));
        clustering.iter_mut().for_each(|column| column.ty = replace(&column.ty, column.order == Order::Ascending));
        columns.iter_mut().for_each(|column| column.ty = replace(&column.ty, true));
    }
    table
}

impl Table {
    /// The types of all columns.
    pub(crate) fn types(&self) -> impl Iterator<Item = &Type> {
        let key = self.partition_key.iter().chain(&self.clustering).map(|column| &column.ty);
        key.chain(self.columns.iter().map(|column| &column.ty))
    }
}

impl TypeDefinition {
    pub(crate) fn fields(&self) -> impl Iterator<Item = &Field> {
        self.ty.fields.iter().chain(&self.alterations.added)
    }

    /// Whether a column's type is this one as it was at some time, and not another that took the name.
    fn has_version(&self, ty: &UserType) -> bool {
        let is_same = |(own, theirs): (&Field, &Field)| own.ty.to_string() == theirs.ty.to_string();
        ty.name == self.ty.name && ty.fields.len() >= self.ty.fields.len() && self.fields().zip(&ty.fields).all(is_same)
    }
}

impl Schema {
    /// The claim of a new field, if the type can take it.
    pub fn claim_field(&self, keyspace: &Name, name: &Identifier, field: Field) -> Result<FieldClaim, ChangeError> {
        let (definition, present) = self.existing_type(keyspace, name)?;
        let uses = |ty: &Type| ty.user_types().iter().any(|user| user.name == *name);
        if uses(&field.ty) {
            return impossible(format!("type {name} cannot contain itself"));
        }
        if present.position(field.name.as_str()).is_some() {
            return impossible(format!("type {name} has a field {} already", field.name));
        }
        let fields = [&present.fields[..], std::slice::from_ref(&field)].concat();
        self.check_fields(self.existing(keyspace)?, name, &fields)?;
        let field = field.with_type(field.ty.redeclared());
        let claim =
            FieldClaim { ty: definition.id, era: era_of(definition.generation), position: present.fields.len(), field };

        let mut next = self.clone();
        next.join(self.alter_type(keyspace, name, &TypeChange::Add(claim.clone()), Timestamp::MIN)?);
        for ty in next.types_of(keyspace.as_str()) {
            Type::User(ty.clone()).checked()?;
        }
        let views = next.views_of(keyspace.as_str()).into_iter();
        let views = Vec::from_iter(
            views.map(|(name, (table, view))| (name.as_str(), Arc::new(table.shape_of_view(name, view)))),
        );
        let tables = next.tables_of(keyspace.as_str()).chain(views.iter().map(|(name, shape)| (*name, shape)));
        for (shown, table) in tables.filter(|(_, table)| table.types().any(uses)) {
            let refused =
                |place: &str| impossible(format!("type {name} cannot get this field: table {shown} has it in {place}"));
            if table.partition_key.iter().any(|column| uses(&column.ty)) {
                return refused("its partition key");
            }
            if table.clustering.iter().any(|column| column.order == Order::Descending && uses(&column.ty)) {
                return refused("a clustering column of descending order");
            }
            if !table.clustering.iter().all(|it| it.ty.is_ordered())
                || table.indexes().any(|(_, it)| table.index(it).is_err())
            {
                return refused("a key or an index, which needs values with an order");
            }
            table.types().try_for_each(|ty| ty.clone().checked().map(drop))?;
        }
        Ok(claim)
    }

    /// The delta that changes a user type.
    pub fn alter_type(
        &self,
        keyspace: &Name,
        name: &Identifier,
        change: &TypeChange,
        now: Timestamp,
    ) -> Result<Schema, ChangeError> {
        let (definition, present) = self.existing_type(keyspace, name)?;
        let mut definition = definition.clone();
        match change {
            TypeChange::Add(claim) if claim.ty != definition.id || claim.position > present.fields.len() => {
                return impossible(format!("type {name} was dropped and created again meanwhile"));
            }
            // Another node has completed the same claim, unless a field without a claim has come first.
            TypeChange::Add(claim) if claim.position < present.fields.len() => {
                let is_same =
                    |own: &Field| own.name == claim.field.name && own.ty.to_string() == claim.field.ty.to_string();
                if !definition.fields().nth(claim.position).is_some_and(is_same) {
                    return impossible(format!("type {name} has got another field meanwhile"));
                }
            }
            TypeChange::Add(claim) => definition.alterations.added.push(claim.field.clone()),
            TypeChange::Rename(renames) => {
                let mut fields = present.fields.clone();
                for (from, to) in renames {
                    let Some(position) = present.position(from.as_str()) else {
                        return impossible(format!("type {name} has no field {from}"));
                    };
                    let renamed = &mut definition.alterations.renamed;
                    let at = renamed.get(&position).map_or(now, |(known, _)| now.max(known.next()));
                    renamed.insert(position, (at, to.clone()));
                    fields[position].name = to.clone();
                }
                self.check_fields(self.existing(keyspace)?, name, &fields)?;
            }
        }
        Ok(Schema::of_type(definition.id, TypeFact::Alive(definition)))
    }

    fn existing_type(
        &self,
        keyspace: &Name,
        name: &Identifier,
    ) -> Result<(&TypeDefinition, &Arc<UserType>), ChangeError> {
        let (of, called) = (self.existing(keyspace)?.name.as_str(), name.as_str());
        let found = self.type_definition(of, called).zip(self.user_type(of, called));
        found.ok_or_else(|| ChangeError::UnknownType { keyspace: keyspace.clone(), name: name.clone() })
    }
}

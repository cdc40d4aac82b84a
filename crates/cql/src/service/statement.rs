//! A statement of any kind with its plan, and the id under which drivers know it. Pure.

use super::{failure, names::Names};
use crate::{
    define,
    definitions::Source,
    describe,
    markers::{Datum, Markers},
    modify,
    protocol::{Column, ErrorMessage, Prepared, RowsMetadata, Version, put_type},
    refusal::{Reason, Refusal},
    roles,
    scope::Scope,
    select,
    syntax::{self, Parsed},
    timeout::Timeout,
};
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use kula_schema::{Audit, Schema};
use kula_values::Type;
use std::sync::{Arc, LazyLock, OnceLock};

/// Identifies a prepared statement on all nodes, for ever: a hash of its text, and of the keyspace in use if the meaning
/// of the text depends on it. Drivers give a statement up if its id changes. The types of the markers are hashed too: once a
/// column has returned with another type, a driver must give up the statement for which it encodes values of the old one.
/// `ALTER TYPE` keeps such values valid, and so it keeps the id. So does a table that is created again after it,
/// because a user type is hashed as `CREATE TYPE` made it, and not as its column first knew it.
pub type StatementId = [u8; 16];

pub struct Statement {
    /// The statement's text. A change of roles keeps only its summary, which has no password.
    pub text: ByteString,
    /// The keyspace of names without one. None if the statement means the same in every keyspace.
    pub keyspace: Option<Arc<str>>,
    pub plan: Plan,
    /// `Names::generation` of the schema that the plan was made for.
    pub generation: u64,
    /// `Schema::highest_audit` of that schema. Each change of the schema renews the plan, so no request has to read it again.
    pub highest_audit: Audit,
    /// The text without values, once an execution was measured.
    pub shown: OnceLock<Arc<str>>,
    /// More of that text, once an execution was audited.
    pub audited: OnceLock<Box<str>>,
    /// The warning of each execution, if the statement calls a function that Cassandra 5 has removed.
    pub warning: Option<&'static str>,
    /// The id, if a marker has a user type. It then needs the schema.
    id_by_types: Option<StatementId>,
}

#[allow(
    clippy::large_enum_variant,
    reason = "the largest plan is the most frequent one, and a box would cost each query"
)]
pub enum Plan {
    Select(select::Plan),
    Modify(modify::Plan),
    Define(define::Plan),
    Describe(describe::Plan),
    Roles(roles::Plan),
    Use(String),
    /// `IF EXISTS` with a kind of object that Kula lacks, or with a name that nothing can have.
    Nothing,
}

/// A statement with the values of one request.
pub struct BoundStatement {
    pub statement: Arc<Statement>,
    pub bound: Vec<Datum>,
}

impl Statement {
    /// Reads and checks a statement. `keyspace` is the one in use.
    pub fn new(text: ByteString, keyspace: Option<&Arc<str>>, names: &Names) -> Result<Statement, ErrorMessage> {
        let parsed = syntax::parse(&text).map_err(|error| failure::of_syntax(&error))?;
        let keyspace = keyspace.filter(|_| depends_on_keyspace(&parsed.statement)).cloned();
        let scope = Scope { definitions: &names.definitions, keyspace: keyspace.as_deref() };
        let plan = plan(&parsed, scope).map_err(|refusal| failure::of_refusal(&refusal, &text))?;
        let warning = crate::function::old_names::warning(&parsed.statement);
        drop(parsed);
        let text =
            if let Plan::Roles(roles::Plan::Change { change, .. }) = &plan { change.to_string().into() } else { text };
        let (generation, shown) = (names.generation, OnceLock::new());
        let (highest_audit, audited) = (names.schema.highest_audit(), OnceLock::new());
        let mut statement =
            Statement { text, keyspace, plan, generation, highest_audit, shown, audited, warning, id_by_types: None };
        let has_user_type = |ty: &Type| !matches!(ty, Type::Native(_)) && !ty.user_types().is_empty();
        if statement.markers().iter().any(|marker| has_user_type(&marker.ty)) {
            statement.id_by_types = Some(statement.hash(|ty| as_created(ty, &names.schema)));
        }
        Ok(statement)
    }

    /// The statement with a plan for a later schema. None if its markers have other types there.
    pub fn planned_again(&self, names: &Names) -> Result<Option<Statement>, ErrorMessage> {
        let statement = Statement::new(self.text.clone(), self.keyspace.as_ref(), names)?;
        Ok(Some(statement).filter(|statement| statement.id() == self.id()))
    }

    pub fn id(&self) -> StatementId {
        self.id_by_types.unwrap_or_else(|| self.hash(Type::as_declared))
    }

    fn hash(&self, declared: impl Fn(&Type) -> Type) -> StatementId {
        let keyspace = self.keyspace.as_deref().unwrap_or_default();
        let mut hasher = blake3::Hasher::new();
        hasher.update(&(keyspace.len() as u64).to_le_bytes()).update(keyspace.as_bytes()).update(self.text.as_bytes());
        let mut types = BytesMut::new();
        self.markers().iter().for_each(|marker| put_type(&mut types, &declared(&marker.ty), Version::V5));
        hasher.update(&types);
        let mut id = StatementId::default();
        hasher.finalize_xof().fill(&mut id);
        id
    }

    pub fn modification(&self) -> Option<&modify::Plan> {
        if let Plan::Modify(plan) = &self.plan { Some(plan) } else { None }
    }

    /// Whether the statement reads or writes a table with masked columns.
    pub fn has_masks(&self) -> bool {
        match &self.plan {
            Plan::Select(plan) => match &plan.table.source {
                Source::View(view) => !view.table.masks.is_empty(),
                _ => plan.masked.is_some(),
            },
            Plan::Modify(plan) => plan.tables().any(|table| !table.masks.is_empty()),
            Plan::Define(_) | Plan::Describe(_) | Plan::Roles(_) | Plan::Use(_) | Plan::Nothing => false,
        }
    }

    pub fn markers(&self) -> &Markers {
        static NONE: LazyLock<Markers> = LazyLock::new(Markers::default);
        match &self.plan {
            Plan::Select(plan) => &plan.markers,
            Plan::Modify(plan) => &plan.markers,
            Plan::Define(_) | Plan::Describe(_) | Plan::Roles(_) | Plan::Use(_) | Plan::Nothing => &NONE,
        }
    }

    /// The columns of the result; none if the statement answers no rows.
    pub fn columns(&self) -> RowsMetadata {
        match &self.plan {
            Plan::Select(plan) => RowsMetadata::new(plan.columns.clone()),
            Plan::Describe(plan) => RowsMetadata::new(plan.columns.clone()),
            Plan::Roles(roles::Plan::List(listing)) => listing.columns(),
            Plan::Modify(_)
            | Plan::Define(_)
            | Plan::Roles(roles::Plan::Change { .. } | roles::Plan::Idle(_))
            | Plan::Use(_)
            | Plan::Nothing => RowsMetadata::default(),
        }
    }

    /// Whether the result may have had other columns under an earlier schema.
    pub fn may_have_had_other_columns(&self) -> bool {
        let Plan::Select(plan) = &self.plan else { return false };
        matches!(&plan.table.source, Source::Rows(table) if !table.columns_never_changed())
            || matches!(plan.table.source, Source::View(_))
    }

    /// The answer to PREPARE.
    pub fn prepared(&self, version: Version) -> Prepared {
        let (markers, result) = (self.markers(), self.columns());
        let columns = markers.table.iter().flat_map(|table| {
            markers.iter().map(|marker| Column {
                keyspace: table.keyspace.clone(),
                table: table.name.clone(),
                name: marker.name.to_string(),
                ty: marker.ty.clone(),
            })
        });
        Prepared {
            id: Bytes::copy_from_slice(&self.id()),
            result_metadata_id: (version >= Version::V5).then(|| result.id()),
            markers: columns.collect(),
            key_markers: markers.partition_key.clone(),
            result,
        }
    }

    /// The shortest `USING TIMEOUT` of the statement with these values.
    pub fn timeout(&self, bound: &[Datum]) -> Result<Option<Timeout>, ErrorMessage> {
        let clauses = match &self.plan {
            Plan::Select(plan) => plan.timeout.as_deref().map_or(&[][..], std::slice::from_ref),
            Plan::Modify(plan) => &plan.timeouts,
            Plan::Define(_) | Plan::Describe(_) | Plan::Roles(_) | Plan::Use(_) | Plan::Nothing => &[],
        };
        Timeout::shortest(clauses, bound).map_err(|refusal| self.refused(&refusal))
    }

    pub fn refused(&self, refusal: &Refusal) -> ErrorMessage {
        failure::of_refusal(refusal, &self.text)
    }
}

/// The type with each user type as its `CREATE TYPE` has it.
fn as_created(ty: &Type, schema: &Schema) -> Type {
    ty.map_user_types(&mut |user| {
        let created =
            schema.user_type(user.keyspace.as_str(), user.name.as_str()).map_or(user, |own| own).as_declared();
        let fields = created.fields.iter().map(|field| field.with_type(as_created(&field.ty, schema)));
        created.with_fields(fields.collect())
    })
}

fn plan(parsed: &Parsed, scope: Scope) -> Result<Plan, Refusal> {
    let plan = match &parsed.statement {
        syntax::Statement::Select(select) => Plan::Select(select::prepare(select, scope)?),
        syntax::Statement::Modification(modification) => Plan::Modify(modify::prepare(modification, scope)?),
        syntax::Statement::Batch(batch) => Plan::Modify(modify::prepare_batch(batch, scope)?),
        syntax::Statement::Describe(describe) => Plan::Describe(describe::prepare(describe, scope)?),
        syntax::Statement::Use(name) if scope.definitions.keyspace(&name.text).is_some() => {
            Plan::Use(name.text.to_string())
        }
        syntax::Statement::Use(name) => {
            let unknown = Reason::unknown("keyspace", &name.text, scope.definitions.keyspace_names());
            return Err(Refusal::at(name.at, unknown));
        }
        syntax::Statement::Role(statement) => {
            Plan::Roles(roles::prepare(&statement.command, scope.keyspace)?.under(scope.definitions))
        }
        syntax::Statement::Unsupported(unsupported) if unsupported.if_exists => Plan::Nothing,
        syntax::Statement::Unsupported(unsupported) => {
            return Err(Reason::NotThere { feature: unsupported.feature.name() }.into());
        }
        other if define::names_nothing(other, scope) => Plan::Nothing,
        other => match define::prepare(other, scope) {
            Some(plan) => Plan::Define(plan?),
            None => unreachable!("every other statement is about the schema"),
        },
    };
    Ok(plan)
}

/// Whether the keyspace in use can change the meaning of a statement. A driver prepares a statement again on connections
/// that use another keyspace by then, and expects the same id if all tables are named in full.
fn depends_on_keyspace(statement: &syntax::Statement) -> bool {
    let is_short = |modification: &syntax::Modification| modification.table().keyspace.is_none();
    match statement {
        syntax::Statement::Select(select) => select.table.keyspace.is_none(),
        syntax::Statement::Modification(modification) => is_short(modification),
        syntax::Statement::Batch(batch) => batch.statements.iter().any(is_short),
        syntax::Statement::Use(_) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::define::tests::{Model, SHOP};

    fn id(text: &'static str, keyspace: Option<&str>) -> StatementId {
        let names = Names::new(Arc::new(Schema::first()), 1);
        Statement::new(ByteString::from_static(text), keyspace.map(Arc::from).as_ref(), &names).unwrap().id()
    }

    #[test]
    fn an_id_depends_on_the_keyspace_in_use_only_where_the_meaning_does() {
        let (full, short) = ("SELECT * FROM system_schema.tables", "SELECT * FROM tables");
        assert_eq!(id(full, None), id(full, Some("kv")));
        assert_ne!(id(short, Some("system_schema")), id(short, Some("system_virtual_schema")));
    }

    /// Nodes of different versions serve one driver.
    #[test]
    fn an_id_never_changes() {
        let id = id("SELECT * FROM local", Some("system"));
        assert_eq!(u128::from_be_bytes(id), 0x9d43_5790_229a_e34b_5cfb_d88d_471d_2cf8);
        let with_markers = self::id("SELECT * FROM system.local WHERE key = ? LIMIT ?", None);
        assert_eq!(u128::from_be_bytes(with_markers), 0x19e3_0e81_afb3_718b_3c94_d3e9_55db_2136);
    }

    #[test]
    fn a_statement_keeps_its_id_if_its_table_is_created_again_after_its_type_has_changed() {
        let create = "CREATE TABLE t (k int PRIMARY KEY, homes list<frozen<address>>)";
        let before = [SHOP, "CREATE TYPE address (street text)", create, "ALTER TYPE address ADD zip int"];
        let names = |statements: &[&str]| {
            let mut schema = Model::after(statements).cluster.schema;
            kula_lattice::Join::join(&mut schema, Schema::with_eras());
            Names::new(Arc::new(schema), 1)
        };
        let text = ByteString::from_static("INSERT INTO shop.t (k, homes) VALUES (?, ?)");
        let statement = || Statement::new(text.clone(), None, &names(&before)).unwrap();
        assert!(
            statement().planned_again(&names(&[&before[..], &["DROP TABLE t", create]].concat())).unwrap().is_some()
        );
    }

    /// An int and a float have the same length, so only the id keeps the bytes of one from being read as the other.
    #[test]
    fn a_statement_is_given_up_once_a_column_of_its_markers_has_returned_with_another_type() {
        let with_v_as = |ty: &str| {
            let (add, create) = (format!("ALTER TABLE t ADD v {ty}"), "CREATE TABLE t (k int PRIMARY KEY, v int)");
            Model::after(&[SHOP, create, "ALTER TABLE t DROP v", "ALTER TABLE t ADD w text", &add]).cluster.schema
        };
        let first = Model::after(&[SHOP, "CREATE TABLE t (k int PRIMARY KEY, v int)"]).cluster.schema;
        let names = |schema| Names::new(Arc::new(schema), 1);
        let text = ByteString::from_static("INSERT INTO shop.t (k, v) VALUES (?, ?)");
        let statement = Statement::new(text, None, &names(first)).unwrap();
        assert!(statement.planned_again(&names(with_v_as("int"))).unwrap().is_some());
        assert!(statement.planned_again(&names(with_v_as("float"))).unwrap().is_none());
    }
}

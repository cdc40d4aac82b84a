//! `testdata/definitions.txt`: schema statements one after the other, with their answers and events. And races.

use super::{Catalog, Outcome, Plan, carry_out::Failure, changes, prepare};
use crate::{
    definitions::Definitions,
    protocol::{ErrorKind, SchemaChange},
    refusal::Refusal,
    scope::Scope,
    syntax::parse,
    system::fixture::{Cluster, cluster, node},
};
use kula_catalog::Command;
use kula_lattice::Join;
use kula_operator::OperatorError;
use kula_placement::{Ring, RingFacts};
use kula_schema::Schema;
use kula_types::Timestamp;
use std::{fmt::Write, sync::Arc};

/// One node's schema and ring, changed without actors.
pub(crate) struct Model {
    pub cluster: Cluster,
    micros: i64,
}

fn planned(text: &str) -> Result<Plan, Refusal> {
    let scope = Scope { definitions: &Definitions::default(), keyspace: Some("shop") };
    prepare(&parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).statement, scope).unwrap()
}

impl Model {
    /// Three nodes after these statements. The keyspace in use is `shop`.
    pub fn after(statements: &[&str]) -> Model {
        let mut model = Model { cluster: cluster((1..=3).map(|number| node(number, 1)).collect(), 4), micros: 0 };
        for text in statements {
            let plan = planned(text).unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
            model.run(&plan).unwrap_or_else(|failure| panic!("{text}: {}", failure.text));
        }
        model
    }

    fn catalog(&self) -> Catalog {
        Catalog { schema: Arc::new(self.cluster.schema.clone()), ring: Arc::new(self.cluster.ring.clone()) }
    }

    fn run(&mut self, plan: &Plan) -> Result<Outcome, Failure> {
        let Some(resolved) = plan.resolve(&self.catalog())? else { return Ok(plan.unchanged()) };
        self.apply(resolved.command);
        plan.outcome(Ok(()), resolved.warnings, &self.catalog())
    }

    pub fn apply(&mut self, command: Command) {
        self.micros += 1;
        let now = Timestamp::from_micros(self.micros).unwrap();
        let Cluster { schema, ring, .. } = &mut self.cluster;
        let mut keyspaces = ring.keyspaces.clone();
        let delta = match command {
            Command::CreateKeyspace { name, settings } => {
                keyspaces.insert(name.clone(), settings);
                schema.create_keyspace(&name, now).unwrap().0
            }
            Command::AlterKeyspace { name, settings } => {
                keyspaces.insert(name, settings);
                Schema::default()
            }
            Command::AlterTable { keyspace, name, change, masks } if masks.is_empty() => {
                schema.alter_table(&keyspace, &name, &change, now).unwrap().0
            }
            command => command.delta(schema, ring, now).unwrap().0,
        };
        schema.join(delta);
        *ring = Ring::new(RingFacts { keyspaces, ..ring.facts().clone() }).unwrap();
    }
}

pub(crate) const SHOP: &str =
    "CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}";

fn shown(changes: &[SchemaChange]) -> String {
    let shown = changes.iter().map(|change| format!("{:?} {} {:?}", change.kind, change.keyspace, change.target));
    shown.collect::<Vec<_>>().join(", ")
}

#[test]
fn definitions() {
    let (mut model, mut out) = (Model::after(&[]), String::new());
    for text in include_str!("../../testdata/definitions.txt").lines() {
        writeln!(out, "{text}").unwrap();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let before = model.catalog();
        let answer = match planned(text).map(|plan| model.run(&plan)) {
            Err(refusal) => format!("{:?}: {}", refusal.kind(), refusal.message(text)),
            Ok(Err(Failure { kind, text, code })) => format!("{kind:?}: {text} ({})", code.code),
            Ok(Ok(Outcome { change: None, .. })) => "void".into(),
            Ok(Ok(Outcome { change: Some(change), warnings })) => {
                [vec![shown(&[change])], warnings].concat().join("; ")
            }
        };
        writeln!(out, "    {answer}").unwrap();
        let events = shown(&changes(&before, &model.catalog()));
        if !events.is_empty() && !answer.starts_with(&events) {
            writeln!(out, "    events: {events}").unwrap();
        }
        assert_eq!(events.is_empty(), answer == "void" || answer.contains("(K"), "{text}: {answer}");
    }
    insta::assert_snapshot!(out);
}

#[test]
fn a_plan_takes_the_types_of_the_moment_at_which_it_is_carried_out() {
    let plan = planned("CREATE TABLE t (k int PRIMARY KEY, home address)").unwrap();
    let mut model = Model::after(&[SHOP, "CREATE TYPE address (a int)", "DROP TYPE address"]);
    assert_eq!(model.run(&plan).unwrap_err().text, "there is no type address");
    model.run(&planned("CREATE TYPE address (b text)").unwrap()).unwrap();
    model.run(&plan).unwrap();
    let table = model.cluster.schema.resolve("shop", "t").unwrap();
    assert_eq!(table.columns[0].ty.user_types()[0].fields[0].name.as_str(), "b");
}

#[test]
fn a_creation_that_lost_a_race_is_answered_as_if_it_had_come_later() {
    let winner = Model::after(&[SHOP, "CREATE TABLE t (k text PRIMARY KEY)"]).catalog();
    let lost = |text| {
        let conflict = OperatorError::Conflict { why: "another definition".into(), next: "look".into() };
        planned(text).unwrap().outcome(Err(conflict), Vec::new(), &winner).map_err(|failure| failure.kind)
    };
    let exists = ErrorKind::AlreadyExists { keyspace: "shop".into(), table: "t".into() };
    assert_eq!(lost("CREATE TABLE t (k int PRIMARY KEY)"), Err(exists));
    assert_eq!(lost("CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY)"), Ok(Outcome::default()));
    assert_eq!(lost("CREATE TABLE IF NOT EXISTS u (k int PRIMARY KEY)"), Err(ErrorKind::Invalid));
}

#[test]
fn a_table_that_lost_its_name_is_dropped_by_its_id() {
    let mut model = Model::after(&[SHOP, "CREATE TABLE t (k text PRIMARY KEY)"]);
    model.cluster.schema.join(Model::after(&[SHOP, "CREATE TABLE t (k int PRIMARY KEY)"]).cluster.schema);
    let winner = model.cluster.schema.resolve("shop", "t").unwrap();
    let twin = model.cluster.schema.twins().next().unwrap().1.to_owned();
    model.run(&planned(&format!("DROP TABLE \"{twin}\"")).unwrap()).unwrap();
    assert_eq!(model.cluster.schema.tables_of("shop").collect::<Vec<_>>(), [("t", &winner)]);
}

#[test]
fn an_unknown_outcome_is_a_timeout_and_a_change_that_some_node_lacks_is_made() {
    let catalog = Model::after(&[SHOP]).catalog();
    let answer = |text, error| planned(text).unwrap().outcome(Err(error), Vec::new(), &catalog);
    let lacking = || OperatorError::NotEverywhere { lacking: vec!["n3".into()] };
    let made = answer("DROP TABLE t", lacking()).unwrap();
    assert!(made.change.is_some() && made.warnings[0].contains("n3"), "{made:?}");
    assert_eq!(answer("TRUNCATE t", lacking()).unwrap_err().kind, ErrorKind::Truncate);
    let undecided = OperatorError::NoRingMajority { need: 2, answered: 1, may_have_changed: true };
    for unknown in [OperatorError::TimedOut, OperatorError::Lost, undecided] {
        assert!(matches!(answer(SHOP, unknown).unwrap_err().kind, ErrorKind::WriteTimeout { .. }));
    }
}

#[test]
fn events_of_many_changes_come_in_the_order_of_use() {
    let first =
        [SHOP, "CREATE TYPE z (a int)", "CREATE TYPE y (a frozen<z>)", "CREATE TABLE t (k int PRIMARY KEY, v y)"];
    let (empty, full) = (Model::after(&[]).catalog(), Model::after(&first).catalog());
    let created = r#"Created shop Keyspace, Created shop Type("z"), Created shop Type("y"), Created shop Table("t")"#;
    assert_eq!(shown(&changes(&empty, &full)), created);
    let again = Model::after(&[&first[..], &["DROP TABLE t", "CREATE TABLE t (k text PRIMARY KEY)"]].concat());
    assert_eq!(shown(&changes(&full, &again.catalog())), r#"Dropped shop Table("t"), Created shop Table("t")"#);
    let without_replication = Catalog { ring: empty.ring.clone(), ..full.clone() };
    assert_eq!(changes(&empty, &without_replication), []);
    assert_eq!(shown(&changes(&without_replication, &full)), created);
}

#[test]
fn a_statement_that_changes_nothing_needs_its_permission_and_creates_nothing() {
    use kula_access::{Permission::*, Resource};
    let mut model = Model::after(&[SHOP, "CREATE TABLE t (k int PRIMARY KEY, v int)", "CREATE INDEX i ON t (v)"]);
    let definitions = Definitions::of(&model.cluster.schema);
    let table = |keyspace: &str, table: &str| Resource::Table { keyspace: keyspace.into(), table: table.into() };
    for (text, permission, resource) in [
        ("ALTER KEYSPACE system_auth WITH durable_writes = true", Alter, Resource::Keyspace("system_auth".into())),
        ("CREATE KEYSPACE system_auth WITH durable_writes = true", Create, Resource::AllKeyspaces),
        ("TRUNCATE system_traces.events", Modify, table("system_traces", "events")),
        ("TRUNCATE system.size_estimates", Modify, table("system", "size_estimates")),
        ("CREATE TABLE IF NOT EXISTS t (k 'Own' PRIMARY KEY)", Create, Resource::Keyspace("shop".into())),
        ("CREATE INDEX IF NOT EXISTS i ON t (k, v)", Alter, table("shop", "t")),
    ] {
        let scope = Scope { definitions: &definitions, keyspace: Some("shop") };
        let plan = prepare(&parse(text).unwrap().statement, scope).unwrap().unwrap();
        assert_eq!((plan.is_void(), plan.permission(), plan.resource()), (false, permission, resource), "{text}");
        assert_eq!(model.run(&plan).unwrap().change, None, "{text}");
    }
}

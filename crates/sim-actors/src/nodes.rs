//! Whole nodes for the test of one actor: they run in a simulated world, and the test says what happens to them.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! let mut nodes = kula_sim_actors::Nodes::start(3, 1);
//! nodes.kill(2);
//! nodes.run(Duration::from_secs(10));
//! println!("{:?}", nodes.get(1, "audit", &[]));
//! ```

use crate::{
    Plan,
    cluster::Cluster,
    host::{Handles, Request},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_extension::{FeedError, FeedOptions, RouteError};
use kula_kv::{Change, Target, Write};
use kula_operator::{CommandDone, CreateTable};
use kula_sim::{plan::FaultKind, time::micros};
use kula_types::{Consistency, PartitionKey};
use serde_json::Value;
use std::{cell::RefCell, rc::Rc, time::Duration};

/// The longest that nodes take to find each other.
const FORM_WITHIN: Duration = Duration::from_secs(60);
/// The longest that an actor may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The optional parts of a put.
#[derive(Clone, Debug, Default)]
pub struct PutOptions {
    pub ttl: Option<Duration>,
    /// The context of an earlier answer.
    pub context: Option<String>,
}

/// Nodes n1, n2, .. in one thread. Time passes only in `run` and while an answer is awaited.
pub struct Nodes {
    cluster: Cluster,
}

impl Nodes {
    /// Starts the given number of nodes and waits until all of them serve. One seed makes one history.
    ///
    /// # Panics
    /// If they do not form a cluster.
    pub fn start(nodes: usize, seed: u64) -> Nodes {
        let mut nodes = Nodes { cluster: Cluster::new(Plan::quiet(nodes, seed), false) };
        nodes.run_until(FORM_WITHIN, |cluster| cluster.ready().count() == cluster.machines.len());
        nodes
    }

    /// Lets `span` pass.
    pub fn run(&mut self, span: Duration) {
        let end = self.cluster.now() + micros(span);
        while self.cluster.now() < end {
            self.step();
        }
    }

    /// The process of node `number` is gone at once; what it had synced stays.
    pub fn kill(&mut self, number: usize) {
        self.cluster.begin(0, &FaultKind::Kill { machine: number - 1 });
    }

    /// Starts a killed node again and waits until it serves.
    ///
    /// # Panics
    /// If it does not.
    pub fn restart(&mut self, number: usize) {
        self.cluster.start(number - 1);
        self.run_until(FORM_WITHIN, |cluster| cluster.serves(number - 1));
    }

    /// `GET /v1/ACTOR` at node `number`.
    ///
    /// # Errors
    /// As the actor answers; `Lost` if it panicked over the request.
    ///
    /// # Panics
    /// If the node does not run, or the actor says nothing.
    pub fn get(&mut self, number: usize, actor: &str, query: &[(&str, &str)]) -> Result<Value, RouteError> {
        self.ask(number, actor, false, query)
    }

    /// `POST /v1/ACTOR` at node `number`; as `get`.
    ///
    /// # Errors
    /// As `get`.
    pub fn post(&mut self, number: usize, actor: &str, query: &[(&str, &str)]) -> Result<Value, RouteError> {
        self.ask(number, actor, true, query)
    }

    /// The metrics of node `number`, as `/metrics` shows them.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn metrics(&mut self, number: usize) -> String {
        self.inside(number, async |handles: Handles| handles.operator.metrics())
    }

    /// Writes a value to `kv.default` through node `number`, which must be acknowledged at QUORUM.
    ///
    /// # Panics
    /// If it is not.
    pub fn put(&mut self, number: usize, key: &str, value: &[u8], ttl: Option<Duration>) {
        self.put_in(number, "default", key, value, PutOptions { ttl, context: None });
    }

    /// Writes a value to a table of `kv` through node `number`, which must be acknowledged at QUORUM. Returns the context of
    /// the answer.
    ///
    /// # Panics
    /// If it is not.
    pub fn put_in(
        &mut self,
        number: usize,
        table: &str,
        key: &str,
        value: &[u8],
        options: PutOptions,
    ) -> Option<String> {
        let (key, value) = (PartitionKey::copy_from(key.as_bytes()), Bytes::copy_from_slice(value));
        let (table, PutOptions { ttl, context }) = (table.to_owned(), options);
        let answer = self.inside(number, async move |handles: Handles| {
            let (reply, answer) = Reply::pair();
            handles.keys.write(Write {
                target: Target { keyspace: "kv".into(), table, key },
                change: Change::Put { value, content_type: None },
                context,
                timestamp: None,
                ttl,
                idempotency_key: None,
                consistency: Consistency::Quorum,
                deadline: handles.operator.clock().mono().after(ANSWER_WITHIN),
                reply,
            });
            answer.await
        });
        match answer {
            Ok(Ok(answer)) => answer.context,
            failed => panic!("{failed:?}"),
        }
    }

    /// Creates a table of `kv` in which the last writer wins.
    ///
    /// # Panics
    /// If the nodes do not take it.
    pub fn create_lww_table(&mut self, table: &str) {
        self.create(CreateTable { name: table.to_owned(), kind: Some("lww".into()), options: None });
    }

    /// Creates a table of `kv` in which the last writer wins, with `cdc = true`.
    ///
    /// # Panics
    /// If the nodes do not take it.
    pub fn create_table_with_feed(&mut self, table: &str) {
        let options = Some([("cdc".to_owned(), Value::from("true"))].into());
        self.create(CreateTable { name: table.to_owned(), kind: Some("lww".into()), options });
    }

    /// The events of a table of `kv` up to now, as an added actor of node `number` reads them.
    ///
    /// # Errors
    /// As the feed ends.
    ///
    /// # Panics
    /// If the node does not run, or the feed does not catch up.
    pub fn changes(&mut self, number: usize, table: &str, mut options: FeedOptions) -> Result<Vec<Value>, FeedError> {
        let table = table.to_owned();
        options.is_once = true;
        self.inside(number, async move |handles: Handles| {
            let (mut feed, mut events) = (handles.feeds.open("kv", &table, options).await?, Vec::new());
            while let Some(lines) = feed.next().await? {
                let parsed = serde_json::Deserializer::from_slice(&lines).into_iter::<Value>();
                events.extend(parsed.map(|event| event.unwrap_or_else(|error| panic!("{error}"))));
            }
            Ok(events)
        })
    }

    fn create(&mut self, new: CreateTable) {
        let made =
            self.inside(1, async move |handles: Handles| handles.operator.create_table("kv", new, ANSWER_WITHIN).await);
        assert!(made.is_ok(), "{made:?}");
        self.run(Duration::from_secs(1));
    }

    /// As if node `number` had answered this command of an operator over HTTP.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn command(&mut self, number: usize, command: &str, status: u16) {
        let done = CommandDone { command: command.to_owned(), status, ..CommandDone::default() };
        self.inside(number, async move |handles: Handles| handles.operator.report(&done));
    }

    fn ask(
        &mut self,
        number: usize,
        actor: &str,
        is_command: bool,
        query: &[(&str, &str)],
    ) -> Result<Value, RouteError> {
        let actor = actor.to_owned();
        let query = query.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        self.inside(number, async move |handles: Handles| {
            let deadline = handles.operator.clock().mono().after(ANSWER_WITHIN);
            handles.routes.ask(&actor, is_command, query, deadline).await
        })
    }

    /// Runs `question` in the node's own thread and time.
    fn inside<T: 'static>(&mut self, number: usize, question: impl AsyncFnOnce(Handles) -> T + 'static) -> T {
        let answered: Rc<RefCell<Option<T>>> = Rc::default();
        let slot = Rc::clone(&answered);
        let request: Request = Box::new(move |handles: Handles| {
            Box::pin(async move {
                slot.replace(Some(question(handles).await));
            })
        });
        assert!(self.cluster.machines[number - 1].ask(request), "n{number} does not run");
        self.run_until(ANSWER_WITHIN, |_| answered.borrow().is_some());
        answered.take().unwrap_or_else(|| unreachable!("it was awaited"))
    }

    fn run_until(&mut self, within: Duration, is_so: impl Fn(&Cluster) -> bool) {
        let end = self.cluster.now() + micros(within);
        while !is_so(&self.cluster) {
            assert!(self.cluster.now() < end, "nothing came of it within {within:?}");
            self.step();
        }
    }

    fn step(&mut self) {
        self.cluster.step();
        let violations = &self.cluster.oracle.violations;
        assert!(violations.is_empty(), "{violations:?}");
    }
}

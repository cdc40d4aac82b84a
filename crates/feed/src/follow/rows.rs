//! Reads the rows that a page names, at quorum and with repair, and writes their events.
//!
//! The reads of one call end before the next call begins, and share no row. So the events of a row are in the order of its reads.

use crate::{
    Feeds, limits,
    machine::{Part, Target},
    render::{Object, Renderer},
};
use futures::future::join_all;
use kula_actor::{Lost, Reply};
use kula_coordinator::{
    CoordinatorError, Counted, KeyRead, Monotonic, ReadForm, ReplicaOutcome, ReplicaReport, RowSelection,
};
use kula_kv::PresentError;
use kula_lattice::{Join, Partition, Slice};
use kula_resources::Grant;
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, Consistency, NodeId, Timestamp};
use std::{collections::VecDeque, ops::Bound, sync::Arc};

/// The targets of one page that are not sent yet.
pub(super) struct Batch {
    targets: VecDeque<Target>,
    /// Targets that need several reads. They are read one at a time, the first from `resumes` on.
    wide: VecDeque<Target>,
    resumes: Option<Bound<ClusteringKey>>,
    /// The node whose log named them; None in a snapshot, which sends no deletions.
    witness: Option<NodeId>,
    is_witnessed: bool,
}

pub(super) struct Reader {
    feeds: Feeds,
    pub renderer: Renderer,
    pub level: Consistency,
    /// Number of reads that begin together.
    window: usize,
    /// Bytes that their answers should have together.
    pub window_bytes: usize,
    /// The node whose page has a replacement that is begun and not ended. No other event may be sent meanwhile.
    replacing_for: Option<NodeId>,
}

/// The result of one read.
struct Rows {
    partition: Partition,
    visible_at: Timestamp,
    next: Option<Bound<ClusteringKey>>,
    replicas: Vec<ReplicaReport>,
}

impl Batch {
    pub fn of_log(targets: Vec<Target>, node: NodeId) -> Batch {
        let targets = targets.into_iter().map(Target::detached).collect();
        Batch { witness: Some(node), ..Batch::of_snapshot(targets) }
    }

    pub fn of_snapshot(targets: Vec<Target>) -> Batch {
        Batch { targets: targets.into(), wide: VecDeque::new(), resumes: None, witness: None, is_witnessed: true }
    }

    pub fn is_done(&self) -> bool {
        self.targets.is_empty() && self.wide.is_empty()
    }

    /// Whether the node that logged the writes took part in all reads. If not, another replica's copy may bring news.
    pub fn is_witnessed(&self) -> bool {
        self.is_witnessed
    }

    fn note(&mut self, rows: &Rows) {
        let has_answered = |report: &ReplicaReport| !matches!(report.outcome, ReplicaOutcome::Refused(_));
        self.is_witnessed &=
            rows.replicas.iter().any(|report| Some(report.node) == self.witness && has_answered(report));
    }
}

impl Reader {
    pub fn new(feeds: Feeds, table: Arc<Table>, level: Consistency) -> Reader {
        Reader {
            feeds,
            renderer: Renderer::new(table),
            level,
            window: 4,
            window_bytes: limits::WINDOW_BYTES,
            replacing_for: None,
        }
    }

    pub fn replacing_for(&self) -> Option<NodeId> {
        self.replacing_for
    }

    pub fn is_replacing(&self) -> bool {
        self.replacing_for.is_some()
    }

    /// Sends the events of some targets. After a failure those that are left can be tried again.
    pub async fn advance(&mut self, batch: &mut Batch, out: &mut Vec<u8>) -> Result<(), String> {
        if batch.targets.is_empty() {
            return self.advance_wide(batch, out).await;
        }
        let targets: Vec<Target> = batch.targets.drain(..self.window.min(batch.targets.len())).collect();
        let answers = join_all(targets.iter().map(|target| self.read(target, None, batch.witness))).await;
        let (mut failure, mut largest) = (None, 1);
        for (target, answer) in targets.into_iter().zip(answers) {
            let before = out.len();
            let sent = answer.and_then(|(rows, memory)| {
                largest = largest.max(memory.bytes());
                if rows.next.is_some() {
                    batch.wide.push_back(target.clone());
                    return Ok(());
                }
                batch.note(&rows);
                self.render_whole(&target, &rows, batch.witness.is_none(), out).map_err(|error| error.to_string())
            });
            if let Err(why) = sent {
                out.truncate(before);
                failure = Some(format!("{}: {why}", self.renderer.shown_key(&target.key)));
                batch.targets.push_back(target);
            }
        }
        let wanted = if failure.is_some() { self.window / 2 } else { self.window * 2 };
        self.window = wanted.min(self.window_bytes / largest).clamp(1, limits::WINDOW_MAX);
        failure.map_or(Ok(()), Err)
    }

    fn render_whole(
        &self,
        Target { key, part }: &Target,
        rows: &Rows,
        is_snapshot: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), PresentError> {
        let (renderer, Rows { partition, visible_at, .. }) = (&self.renderer, rows);
        match part {
            Part::Statics => renderer.statics(key, partition, *visible_at, is_snapshot, out)?,
            Part::Row(_) | Part::Range(_) if is_snapshot => drop(renderer.upserts(key, partition, *visible_at, out)?),
            Part::Row(row) => {
                if !renderer.upserts(key, partition, *visible_at, out)? {
                    renderer.delete(key, row, out)?;
                }
            }
            Part::Range(span) => {
                renderer.replace(key, span, out)?;
                renderer.upserts(key, partition, *visible_at, out)?;
                Object::event("replaced").end_line(out);
            }
        }
        Ok(())
    }

    /// Sends the next rows of a range that one read does not cover, or a whole typed value.
    async fn advance_wide(&mut self, batch: &mut Batch, out: &mut Vec<u8>) -> Result<(), String> {
        let Some(target) = batch.wide.front().cloned() else { return Ok(()) };
        let (mut events, is_snapshot) = (Vec::new(), batch.witness.is_none());
        let (rows, _memory) = match &target.part {
            Part::Row(_) | Part::Statics => self.read_whole_value(&target, batch).await?,
            Part::Range(_) if self.is_replacing() => self.read_persistently(&target, batch).await?,
            Part::Range(_) => self.read(&target, batch.resumes.clone(), batch.witness).await?,
        };
        batch.note(&rows);
        match &target.part {
            Part::Range(span) if !is_snapshot => {
                if !self.is_replacing() {
                    self.renderer.replace(&target.key, span, &mut events).map_err(|error| error.to_string())?;
                }
                self.render_whole(&target, &rows, true, &mut events).map_err(|error| error.to_string())?;
                self.replacing_for = batch.witness.filter(|_| rows.next.is_some());
                if !self.is_replacing() {
                    Object::event("replaced").end_line(&mut events);
                }
            }
            _ => self.render_whole(&target, &rows, is_snapshot, &mut events).map_err(|error| error.to_string())?,
        }
        out.append(&mut events);
        if rows.next.is_none() {
            batch.wide.pop_front();
        }
        batch.resumes = rows.next;
        Ok(())
    }

    /// Reads on within a replacement, which cannot wait for a later turn.
    async fn read_persistently(&self, target: &Target, batch: &Batch) -> Result<(Rows, Grant), String> {
        let deadline = self.feeds.mono().after(limits::REPLACEMENT_TIMEOUT);
        loop {
            match self.read(target, batch.resumes.clone(), batch.witness).await {
                Err(_) if self.feeds.mono() < deadline => tokio::time::sleep(limits::RETRY_AFTER).await,
                read => return read,
            }
        }
    }

    /// Reads all elements of a set, a map or a cart.
    async fn read_whole_value(&self, target: &Target, batch: &mut Batch) -> Result<(Rows, Grant), String> {
        let (mut whole, mut memory) = self.read(target, None, batch.witness).await?;
        while let Some(from) = whole.next.take() {
            let (rows, of_page) = self.read(target, Some(from), batch.witness).await?;
            batch.note(&rows);
            if memory.bytes() + of_page.bytes() > limits::TYPED_VALUE_BYTES_MAX {
                return Err(format!(
                    "the value of {} has more than {} MiB",
                    self.renderer.shown_key(&target.key),
                    limits::TYPED_VALUE_BYTES_MAX >> 20
                ));
            }
            memory.grow(of_page.bytes()).map_err(|full| full.to_string())?;
            whole.partition.join(rows.partition);
            whole.next = rows.next;
        }
        Ok((whole, memory))
    }

    /// Reads a target, or its part from a position on. The answer counts against the node's memory from its arrival.
    async fn read(
        &self,
        target: &Target,
        from: Option<Bound<ClusteringKey>>,
        witness: Option<NodeId>,
    ) -> Result<(Rows, Grant), String> {
        let (done, answer) = Reply::pair();
        let account = self.feeds.node.registry.memory().http_answers.clone();
        let finish = move |rows: Result<Result<Rows, CoordinatorError>, Lost>| {
            let rows = rows.map_err(|lost| lost.to_string()).and_then(|rows| rows.map_err(|error| error.to_string()));
            done.send(rows.and_then(|rows| {
                let memory = account
                    .take(rows.partition.heap_bytes().min(account.large_max()))
                    .map_err(|full| full.to_string())?;
                Ok((rows, memory))
            }));
        };
        let (table, key, consistency) = (self.renderer.table.clone(), target.key.clone(), self.level);
        let (deadline, terms) = (self.feeds.mono().after(limits::READ_TIMEOUT), Monotonic::including(witness));
        let form = if table.kind == TableKind::Causal {
            let rows = |kula_coordinator::ReadAnswer { partition, visible_at, replicas, .. }| Rows {
                partition,
                visible_at,
                next: None,
                replicas,
            };
            let reply =
                Reply::new(move |answer: Result<Result<_, _>, Lost>| finish(answer.map(|answer| answer.map(rows))));
            ReadForm::Whole(reply)
        } else {
            let slices = match &target.part {
                Part::Row(_) if table.clustering.is_empty() => vec![Slice::all()],
                Part::Row(row) => vec![Slice::row(row.clone())],
                Part::Range(span) => vec![span.slice()],
                Part::Statics => Vec::new(),
            };
            let (rows_max, bytes_max, has_statics) =
                (limits::ROWS_OF_A_READ, limits::BYTES_OF_A_READ, slices.is_empty());
            let selection = RowSelection { slices, is_reverse: false, from, rows_max, bytes_max, has_statics };
            let rows = |Counted { page, .. }| {
                let kula_coordinator::RowsAnswer { partition, visible_at, next, replicas, .. } = page;
                Rows { partition, visible_at, next, replicas }
            };
            let reply =
                Reply::new(move |answer: Result<Result<_, _>, Lost>| finish(answer.map(|answer| answer.map(rows))));
            ReadForm::Rows(selection, reply)
        };
        let mut read = KeyRead::new(table, key, form, consistency, deadline);
        (read.monotonic, read.is_metered) = (Some(terms), false);
        self.feeds.coordinators.read_key(read);
        answer.await.map_err(|lost| lost.to_string())?
    }
}

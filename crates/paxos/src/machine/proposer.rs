//! The life of a request: checks, a place in its partition's queue, its deadline, and its commit level.
//!
//! A partition has one batch at a time at each proposer. So a node never contends with itself, and a proposal needs to
//! name only the last mutation of each proposer.

use super::{
    batch,
    budget::{Budget, Share},
    electorate::Electorate,
    host::{Count, Host, Replicate, within},
    round::{Rounds, Subject, count},
};
use crate::{Asked, Decide, Decided, Phase, Report, Serial, limits};
use kula_actor::Reply;
use kula_coordinator::{Applied, CoordinatorError, Stamper};
use kula_schema::Table;
use kula_types::{
    Actor, Consistency, DecoratedKey, Map, Overload, PartitionKey, SealVersion, TableId, limits::KEY_BYTES_MAX,
};
use std::{cell::RefCell, collections::VecDeque, mem, rc::Rc};

type Queue = VecDeque<(Asked, Share)>;

pub struct Proposer {
    host: Rc<dyn Host>,
    id: u64,
    stamper: RefCell<Stamper>,
    /// By the table's identity. Invariant: each queue has exactly one task.
    queues: RefCell<Map<(TableId, PartitionKey), Queue>>,
    budget: Rc<Budget>,
}

impl Proposer {
    pub fn new(host: Rc<dyn Host>) -> Rc<Proposer> {
        Rc::new(Proposer {
            id: host.random(),
            stamper: stamper(&*host).into(),
            queues: RefCell::default(),
            budget: Budget::new(&host.memory().proposers),
            host,
        })
    }

    pub fn receive(self: &Rc<Self>, mut asked: Asked) {
        let request = &mut asked.request;
        let (reply, decided) = Reply::pair();
        let (proposer, client) = (self.clone(), mem::replace(&mut request.reply, reply));
        let (table, is_read) = (request.table.clone(), request.condition.is_none());
        self.host.spawn(Box::pin(async move {
            let answer = proposer.serve(asked, async { decided.await.ok() }).await;
            let outcome = match &answer {
                Ok(_) if is_read => "read",
                Ok(Decided { applied: Some(_), .. }) => "applied",
                Ok(_) => "unmet",
                Err(error) if !is_read && error.applied() == Applied::Unknown => "unknown",
                Err(_) => "failed",
            };
            proposer.host.count(&table, Count::Outcome(outcome));
            client.send(answer);
        }));
    }

    async fn serve(
        self: &Rc<Self>,
        asked: Asked,
        decided: impl Future<Output = Option<Result<Decided, CoordinatorError>>>,
    ) -> Result<Decided, CoordinatorError> {
        let (host, began, request) = (&*self.host, self.host.now(), &asked.request);
        let (table, key, serial, deadline) =
            (request.table.clone(), request.key.clone(), request.serial, request.deadline);
        let level = self.check(request)?;
        self.enqueue(asked)?;
        // The round ends at the deadline too, and its error names the voters that were silent.
        let mut decided = within(host, deadline.after(limits::PAUSE), decided)
            .await
            .flatten()
            .ok_or_else(|| self.timeout(&table, &key, serial))??;
        if let Some(level) = level
            && let Some(delta) = decided.applied.clone().filter(|delta| !delta.is_empty())
        {
            let decided_at = host.now();
            let write = Replicate { table, key, delta, seal: SealVersion(0), read_under: None, level, deadline };
            host.replicate(write).await.map_err(CoordinatorError::after_a_send)?;
            decided.report.phases.push(Phase { name: "replicate", took: host.now().since(decided_at) });
            decided.report.timing.replicas += host.now().since(decided_at);
        }
        let timing = &mut decided.report.timing;
        timing.total = host.now().since(began);
        timing.queue = timing.total.saturating_sub(timing.replicas);
        Ok(decided)
    }

    /// Returns the commit level, if the serial quorum does not meet it anyway.
    fn check(&self, request: &Decide) -> Result<Option<Consistency>, CoordinatorError> {
        let (ring, bytes) = (self.host.ring(), request.key.as_bytes().len());
        if !(1..=KEY_BYTES_MAX).contains(&bytes) {
            return Err(CoordinatorError::KeyLength { bytes, max: KEY_BYTES_MAX });
        }
        let has_one_datacentre = ring.datacentres_in_use() == 1;
        let is_met = |level: &Consistency| match level {
            Consistency::Any | Consistency::One => true,
            Consistency::Quorum => has_one_datacentre || request.serial == Serial::Global,
            Consistency::LocalOne | Consistency::LocalQuorum => has_one_datacentre || request.serial == Serial::Local,
            Consistency::EachQuorum => has_one_datacentre,
            Consistency::Two | Consistency::Three | Consistency::All | Consistency::Exactly(_) => false,
        };
        let level = request.condition.as_ref().map(|condition| condition.commit).filter(|level| !is_met(level));
        level.map(|level| self.host.check_available(&request.table, &request.key, level).map(|()| level)).transpose()
    }

    fn timeout(&self, table: &Table, key: &PartitionKey, serial: Serial) -> CoordinatorError {
        let ring = self.host.ring();
        let voters = |settings| Electorate::new(&ring, settings, ring.token(key), self.host.me(), serial).voters.len();
        Report { rf: count(ring.settings(&table.keyspace).map_or(0, voters)), ..Report::default() }.unknown()
    }

    fn enqueue(self: &Rc<Self>, asked: Asked) -> Result<(), Overload> {
        let request = &asked.request;
        let bytes = request.key.as_bytes().len() + size_of_val(&request.rows[..]);
        let share = self.budget.take(bytes + request.condition.as_ref().map_or(0, |condition| condition.bytes))?;
        let mut queues = self.queues.borrow_mut();
        let queue = queues.entry((request.table.identity(), request.key.clone())).or_insert_with_key(|id| {
            self.host.spawn(Box::pin(self.clone().run(id.clone())));
            VecDeque::new()
        });
        if queue.len() >= limits::WAITING_MAX {
            return Err(Overload::count(
                &"the conditional writes of this partition".into(),
                queue.len(),
                limits::WAITING_MAX,
            ));
        }
        queue.push_back((asked, share));
        Ok(())
    }

    async fn run(self: Rc<Self>, id: (TableId, PartitionKey)) {
        loop {
            let (requests, _shares): (Vec<Asked>, Vec<Share>) = self.next_batch(&id).into_iter().unzip();
            let Some(last) = requests.iter().map(|asked| &asked.request).max_by_key(|request| request.deadline) else {
                break;
            };
            let key = DecoratedKey::new(self.host.ring().token(&id.1), id.1.clone());
            let (table, serial, deadline) = (last.table.clone(), last.serial, last.deadline);
            let subject = Subject { table, key, serial, proposer: self.id, is_sweep: false, deadline };
            if self.stamper.borrow().is_spent() {
                self.stamper.replace(stamper(&*self.host));
            }
            batch::decide(Rounds::new(self.host.clone(), subject), requests, &self.stamper).await;
        }
        self.queues.borrow_mut().remove(&id);
    }

    /// The first requests that fit one round. Reads of many rows stay among themselves, because each update copies the rows.
    fn next_batch(&self, id: &(TableId, PartitionKey)) -> Queue {
        let mut queues = self.queues.borrow_mut();
        let Some(queue) = queues.get_mut(id).filter(|queue| !queue.is_empty()) else { return Queue::new() };
        let (mut ranges, mut bytes, first) = (0, 0, &queue[0].0.request);
        let is_wide = |request: &Decide| {
            request.rows.iter().any(|rows| rows.rows_max > limits::BATCH_RANGES_MAX && !rows.slice.is_row())
        };
        let fits = |(Asked { request, .. }, share): &&(Asked, Share)| {
            (ranges, bytes) = (ranges + request.rows.len(), bytes + share.memory.bytes());
            let is_alike =
                request.serial == first.serial && (request.table.has_one_row() || is_wide(request) == is_wide(first));
            is_alike && ranges <= limits::BATCH_RANGES_MAX && bytes <= limits::BATCH_BYTES_MAX
        };
        let count = queue.iter().take_while(fits).count().max(1);
        queue.drain(..count).collect()
    }
}

fn stamper(host: &dyn Host) -> Stamper {
    Stamper::new(Actor::of(host.me(), host.random()))
}

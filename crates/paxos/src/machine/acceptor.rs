//! A replica's part: one task for each busy partition serves its messages, one at a time.
//!
//! While a round is open, other proposers' prepares wait in the order of their ballots. Paxos allows any delay, so this
//! affects only progress: proposers take turns instead of ending each other's rounds.

use super::{
    budget::{self, Budget, Share},
    form,
    host::{Host, Later, within},
    rows, rules,
};
use crate::{
    limits,
    mutant::{Mutant, planted},
};
use futures::{
    channel::oneshot,
    future::{Either, select},
};
use kula_actor::Reply;
use kula_lattice::{Mutation, Slice, SliceLimit};
use kula_replica::{SchemaState, read_parts::cells_of};
use kula_schema::Table;
use kula_storage::votes;
use kula_types::{DecoratedKey, Map, Mono, NodeId, PartitionKey, TableId};
use kula_wire::{
    Blob,
    verbs::paxos::{Answer, AskAcceptor, Ballot, Proposal, Refusal, Register, Selection, Step, Vote},
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

#[derive(kula_actor::Message)]
#[rtype(result = "()")]
pub struct Message {
    pub from: NodeId,
    pub ask: AskAcceptor,
    pub reply: Reply<Result<Answer, Refusal>>,
}

pub struct Acceptor {
    host: Rc<dyn Host>,
    /// Invariant: each queue has exactly one task.
    queues: RefCell<Map<(TableId, PartitionKey), SharedQueue>>,
    budget: Rc<Budget>,
}

type SharedQueue = Rc<RefCell<Queue>>;

#[derive(Default)]
struct Queue {
    waiting: Vec<(Message, Share)>,
    /// Dropped to wake the task.
    waker: Option<oneshot::Sender<()>>,
}

/// The state of one partition's task.
struct Task<'a> {
    host: &'a dyn Host,
    budget: &'a Rc<Budget>,
    table: TableId,
    key: DecoratedKey,
    register: Register,
    /// The open round, and the time at which its proposer counts as gone.
    turn: Option<(Ballot, Mono)>,
    /// The write of the last commit's mark. The next task would read the register without it.
    mark: Option<Later<Result<(), Refusal>>>,
}

impl Acceptor {
    pub fn new(host: Rc<dyn Host>) -> Rc<Acceptor> {
        Rc::new(Acceptor { budget: Budget::new(&host.memory().acceptors), host, queues: RefCell::default() })
    }

    pub fn receive(self: &Rc<Self>, message: Message) {
        let bytes = match &message.ask.step {
            Step::Peek(selections) | Step::Prepare(selections) => size_of_val(&selections[..]),
            Step::PeekCells(selections, cells) | Step::PrepareCells(selections, cells) => {
                size_of_val(&selections[..]) + size_of_val(&cells.ranges[..])
            }
            Step::Accept(proposal) | Step::Commit(proposal) => proposal.mutation.as_ref().map_or(0, |it| it.0.len()),
        };
        let share = match self.budget.take(bytes + message.ask.key.0.len()) {
            Ok(share) => share,
            Err(overload) => return message.reply.send(Err(budget::refusal(&overload))),
        };
        let mut queues = self.queues.borrow_mut();
        let id = (message.ask.table, PartitionKey(message.ask.key.0.clone()));
        let queue = queues.entry(id).or_insert_with_key(|(table, key)| {
            let queue = Rc::default();
            self.host.spawn(Box::pin(self.clone().run(*table, key.clone(), Rc::clone(&queue))));
            queue
        });
        let mut queue = queue.borrow_mut();
        queue.waiting.push((message, share));
        queue.waker = None;
    }

    async fn run(self: Rc<Self>, table: TableId, key: PartitionKey, queue: SharedQueue) {
        let (host, decorated) = (&*self.host, DecoratedKey::new(self.host.ring().token(&key), key.clone()));
        match load(host, table, &decorated).await {
            Ok(register) => {
                Task { host, budget: &self.budget, table, key: decorated, register, turn: None, mark: None }
                    .run(&queue)
                    .await
            }
            Err(refusal) => queue.take().waiting.into_iter().for_each(|(message, _)| message.reply.send(Err(refusal))),
        }
        self.queues.borrow_mut().remove(&(table, key));
    }
}

pub async fn load(host: &dyn Host, table: TableId, key: &DecoratedKey) -> Result<Register, Refusal> {
    let pages = host.read(votes::table_of(table), key, vec![(Slice::all(), SliceLimit::NONE)], None).await?;
    pages.first().and_then(|page| form::register(&page.partition)).ok_or(Refusal::Unavailable)
}

impl Task<'_> {
    /// Ends only with an empty queue.
    async fn run(mut self, queue: &RefCell<Queue>) {
        loop {
            self.turn.take_if(|(_, until)| *until <= self.host.now());
            let next = self.next(&queue.borrow());
            if let Some(at) = next {
                let (Message { from, ask, reply }, _share) = queue.borrow_mut().waiting.remove(at);
                let had_lost_votes = self.host.has_lost_votes();
                let served = self.serve(&ask).await;
                if served == Err(Refusal::Behind) {
                    self.host.pull(from);
                }
                reply.send(
                    served.map(|it| Answer { has_lost_votes: had_lost_votes || self.host.has_lost_votes(), ..it }),
                );
                continue;
            }
            let (waker, woken) = oneshot::channel();
            queue.borrow_mut().waker = Some(waker);
            match (self.turn, self.mark.take()) {
                (Some((_, until)), _) => drop(within(self.host, until, woken).await),
                (None, Some(mark)) => {
                    if let Either::Left((_, mark)) = select(woken, mark).await {
                        self.mark = Some(mark);
                    }
                }
                (None, None) => return,
            }
        }
    }

    /// The position of the message to serve now. A prepare waits only for a lower ballot, so no proposers wait in a cycle.
    fn next(&mut self, queue: &Queue) -> Option<usize> {
        let asks = || queue.waiting.iter().map(|(message, _)| &message.ask);
        let is_urgent = |ask: &AskAcceptor| match ask.step {
            Step::Peek(_) | Step::PeekCells(..) => false,
            Step::Prepare(_) | Step::PrepareCells(..) => ask.ballot <= self.register.promised,
            Step::Accept(_) | Step::Commit(_) => true,
        };
        asks().position(is_urgent).or_else(|| {
            self.turn.take_if(|(open, _)| asks().any(|ask| ask.ballot.proposer == open.proposer));
            asks().enumerate().min_by_key(|(_, ask)| ask.ballot).map(|(at, _)| at).filter(|_| self.turn.is_none())
        })
    }

    /// Nothing is awaited between `admit` and `store`, so `Host::barrier` covers all that an older ring or epoch admitted.
    async fn serve(&mut self, ask: &AskAcceptor) -> Result<Answer, Refusal> {
        let ballot = ask.ballot;
        match &ask.step {
            Step::Peek(selections) | Step::PeekCells(selections, _) => {
                let mut answer = self.read(ask, selections).await?;
                // A peek needs only the ballots.
                answer.register.vote.iter_mut().for_each(|vote| vote.proposal = Proposal::default());
                Ok(answer)
            }
            Step::Prepare(selections) | Step::PrepareCells(selections, _) => {
                self.admit(ballot)?;
                let part = rules::promise(&self.register, ballot)?;
                let stored = self.store(&part, selections.is_empty() || self.register != Register::default());
                let answer = self.read(ask, selections).await;
                let bytes = answer.as_ref().map_or(0, |answer| answer.partition.0.len());
                let share = self.budget.take(bytes.min(limits::ROWS_BYTES_MAX));
                let answer =
                    share.map_err(|overload| budget::refusal(&overload)).and_then(|share| Ok((answer?, share)));
                match stored.await {
                    // Attempts at new partitions would use up the reserve, and could free nothing.
                    Err(Refusal::DiskFull) if answer.as_ref().is_ok_and(|(answer, _)| rows::has_any(answer)) => {
                        self.admit(ballot)?;
                        self.store(&part, true).await?;
                    }
                    stored => stored?,
                }
                self.open(ballot, part);
                answer.map(|(answer, _)| answer)
            }
            Step::Accept(proposal) => {
                self.admit(ballot)?;
                let part = rules::accept(&self.register, Vote { ballot, proposal: proposal.clone() })?;
                // Only new values are refused for the reserve. Sweeps and deletes are what frees a full disk.
                let new = proposal.mutation.as_ref().filter(|_| proposal.origins.last() == Some(&ballot));
                match self.store(&part, new.is_none()).await {
                    Err(Refusal::DiskFull) if new.is_some_and(only_deletes) => {
                        self.admit(ballot)?;
                        self.store(&part, true).await?;
                    }
                    stored => stored?,
                }
                self.open(ballot, part);
                Ok(Answer::default())
            }
            Step::Commit(proposal) => self.commit(Vote { ballot, proposal: proposal.clone() }).await,
        }
    }

    fn admit(&mut self, ballot: Ballot) -> Result<Arc<Table>, Refusal> {
        let (state, ring, schema) = (self.host.schema_state(), self.host.ring(), self.host.schema());
        let may_lack_fence = match state {
            SchemaState::Confirmed => false,
            SchemaState::New => ring.owned_since(self.key.token) > 1,
            SchemaState::Restored => true,
        };
        let Some(table) = schema.table(self.table).filter(|_| !may_lack_fence) else {
            return Err(if schema.is_dropped(self.table) { Refusal::Stale } else { Refusal::Behind });
        };
        let mut seal = table.seal_at(self.key.token);
        if planted(Mutant::HighestFenceForgets) {
            seal.fenced = table.highest_seal().fenced;
        }
        rules::admit(ballot, seal.epoch(), ring.version)?;
        rules::forget_below(&mut self.register, seal.fenced.map_or(0, |fenced| fenced.epoch));
        Ok(table.clone())
    }

    fn store(&self, part: &Register, takes_reserve: bool) -> Later<Result<(), Refusal>> {
        if planted(Mutant::PromiseNotStored) && part.promised != Ballot::default() {
            return Box::pin(async { Ok(()) });
        }
        self.host.store(form::mutation(self.table, &self.key, part), takes_reserve)
    }

    fn open(&mut self, ballot: Ballot, stored: Register) {
        rules::add(&mut self.register, stored);
        self.turn = Some((ballot, self.host.now().after(limits::TURN)));
    }

    /// All answers of a round are read under one seal. Otherwise one could have a value whose tombstone another has purged.
    async fn read(&mut self, ask: &AskAcceptor, selections: &[Selection]) -> Result<Answer, Refusal> {
        rules::same_version(ask.seal, self.admit(ask.ballot)?.seal_at(self.key.token).version())?;
        let columns = match &ask.step {
            Step::PeekCells(_, cells) | Step::PrepareCells(_, cells) => Some(cells_of(cells.clone())),
            Step::Peek(_) | Step::Prepare(_) | Step::Accept(_) | Step::Commit(_) => None,
        };
        let found = rows::read(self.host, self.budget, self.table, &self.key, selections, columns.as_ref()).await?;
        let table = self.admit(ask.ballot)?;
        rules::same_version(ask.seal, table.seal_at(self.key.token).version())?;
        Ok(Answer { register: self.register.clone(), ..rows::answer(found, table.floor()) })
    }

    /// A lost mark only makes the next proposer commit again. So it is awaited only if its sync is the mutation's first.
    async fn commit(&mut self, vote: Vote) -> Result<Answer, Refusal> {
        self.turn.take_if(|(open, _)| *open <= vote.ballot);
        let mut is_synced = true;
        if let Some(mutation) = &vote.proposal.mutation {
            self.host.apply(mutation.0.clone(), self.key.token, vote.ballot.ring_version).await?;
            is_synced = self.host.syncs_every_write();
        }
        if planted(Mutant::CommitNotSynced) {
            is_synced = true;
        }
        let part = rules::commit(&self.register, vote);
        let mark = self.store(&part, true);
        if is_synced && part.vote.is_none() {
            self.mark = Some(mark);
        } else {
            mark.await?;
        }
        rules::add(&mut self.register, part);
        Ok(Answer::default())
    }
}

fn only_deletes(mutation: &Blob) -> bool {
    Mutation::decode(&mutation.0).is_ok_and(|mutation| !mutation.delta.has_values())
}

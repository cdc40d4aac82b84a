//! All that a node remembers of seal rounds. The fields are private to the seal, so the rest of repair can only ask about
//! rounds, and report a loss.

use super::{
    batches::WaitingRounds,
    comparison::Comparisons,
    layout::Layout,
    plan::Leading,
    progress::{Joined, Pledges, Progress, Start},
};
use crate::{effect::Effect, limits, node::Node};
use kula_actor::Reply;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_types::{TableId, Token, TokenSet};
use kula_wire::verbs::round::{Round, Scope};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

pub struct State {
    /// The loss counter, and the work that is done under it.
    pub(super) progress: RefCell<Progress>,
    /// Whether `progress` may be stored, and whether a file with its loss counter may exist.
    is_progress_durable: Cell<bool>,
    is_progress_stored: Cell<bool>,
    pub(super) pledges: RefCell<Pledges>,
    pub(super) leading: RefCell<Leading>,
    pub(super) comparisons: RefCell<Comparisons>,
    pub(super) waiting_rounds: RefCell<WaitingRounds>,
    /// Whether a search for keys outside this node's ranges is due. Each new round sets this.
    pub(super) wants_foreign_check: Cell<bool>,
    layout: RefCell<Option<Rc<Layout>>>,
}

impl State {
    /// `process` is a number that no other process has.
    pub fn new(process: u64) -> State {
        State {
            progress: RefCell::new(Progress::new(process)),
            is_progress_durable: Cell::new(false),
            is_progress_stored: Cell::new(false),
            pledges: RefCell::default(),
            leading: RefCell::new(Leading::new(process)),
            comparisons: RefCell::default(),
            waiting_rounds: RefCell::default(),
            wants_foreign_check: Cell::new(false),
            layout: RefCell::default(),
        }
    }

    /// Takes over what the last process has stored. Without its progress, any open horizon may have met a loss.
    pub fn resume(&self, Start { stored, pledges, is_durable }: Start, schema: &Schema) {
        self.pledges.replace(pledges);
        self.is_progress_durable.set(is_durable);
        self.is_progress_stored.set(stored.is_some());
        match stored {
            Some(stored) => drop(self.progress.replace(stored)),
            None => _ = self.progress.borrow_mut().spent.add_loss(schema, |_| TokenSet::all()),
        }
    }

    pub fn is_leader(&self) -> bool {
        self.leading.borrow().is_leader
    }

    /// Whether a round has flushed all sealed rows, and none can have entered the commit log since.
    pub fn is_flushed_under(&self, ring: &Ring) -> bool {
        self.pledges.borrow().flushed_ring == Some(ring.version)
    }

    /// The id of the round that compares a token, and this node's part of its scope.
    pub fn round_of(&self, table: TableId, token: Token) -> Option<(u64, Scope)> {
        let progress = self.progress.borrow();
        let joined = progress.joined.iter().rfind(|it| it.intact.of(table).is_some_and(|own| own.contains(token)))?;
        Some((joined.round.id, joined.intact.clone()))
    }

    pub fn rounds_beside(&self, known: &[u64]) -> Vec<Round> {
        let progress = self.progress.borrow();
        progress.joined.iter().map(|joined| &joined.round).filter(|round| !known.contains(&round.id)).cloned().collect()
    }

    /// Whether a search for foreign keys has become due since the last call.
    pub fn take_foreign_check(&self) -> bool {
        self.wants_foreign_check.take()
    }

    /// Whether a plan has become worth making before its time since the last call.
    pub fn take_news(&self) -> bool {
        std::mem::take(&mut self.leading.borrow_mut().has_news)
    }
}

/// The changes of the state that must reach the disk, and so need the node's effects.
impl Node {
    pub(super) fn layout(&self) -> Rc<Layout> {
        let (ring, mut layout) = (self.ring(), self.seal.layout.borrow_mut());
        layout.take_if(|layout| !Arc::ptr_eq(&layout.ring, &ring));
        layout.get_or_insert_with(|| Rc::new(Layout::new(ring))).clone()
    }

    /// Takes these tokens of each table out of the running rounds, which may have counted on data that is gone now.
    pub fn count_loss(&self, lost: impl Fn(TableId) -> TokenSet) {
        self.seal.progress.borrow_mut().loss_counter.losses += 1;
        if self.seal.pledges.borrow_mut().flushed_ring.take().is_some() {
            self.effect(Effect::StorePledges {
                pledges: Box::new(self.seal.pledges.borrow().clone()),
                reply: Reply::ignored(),
            });
        }
        let is_spent = self.seal.progress.borrow_mut().spent.add_loss(&self.schema(), &lost);
        if self.seal.progress.borrow_mut().lose(lost) || is_spent {
            self.remove_progress();
        }
    }

    /// Unlike a write of the file, its removal cannot fail unnoticed.
    fn remove_progress(&self) {
        if self.seal.is_progress_stored.take() {
            self.effect(Effect::StoreProgress(None));
        }
    }

    /// Remembers a round, unless it is known: a repeated step must not bring lost tokens back.
    pub(super) fn join_round(&self, joined: Joined) {
        let mut progress = self.seal.progress.borrow_mut();
        if progress.joined.iter().any(|known| known.round.id == joined.round.id) {
            return;
        }
        if progress.joined.len() >= limits::JOINED_MAX {
            progress.joined.remove(0);
            progress.loss_counter.process = progress.loss_counter.process.wrapping_add(1);
            self.remove_progress();
        }
        progress.joined.push(joined);
        drop(progress);
        self.store_progress();
    }

    /// Returns whether `pledges` are durable.
    pub(super) async fn store_pledges(&self) -> bool {
        let (reply, is_stored) = Reply::pair();
        self.effect(Effect::StorePledges { pledges: Box::new(self.seal.pledges.borrow().clone()), reply });
        is_stored.await == Ok(true)
    }

    /// Stores `progress`, so that the running round outlasts a restart.
    pub(super) fn store_progress(&self) {
        if self.seal.is_progress_durable.get() {
            self.seal.is_progress_stored.set(true);
            self.effect(Effect::StoreProgress(Some(Box::new(self.seal.progress.borrow().clone()))));
        }
    }
}

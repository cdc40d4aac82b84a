//! An account of memory, and the grants that messages hold of it (`docs/internals/memory.md`).
//!
//! Accounts form a tree, and admit by one rule, as CockroachDB's memory monitors do:
//! **an account admits a message that fits its guaranteed part, or that fits its limit if its parent admits what it must borrow.**
//!
//! `full_account` is that rule, and `fits` has the limit of each `Priority`. Only clients' requests wait here, and they hold
//! nothing meanwhile, so no wait can be part of a cycle.

use crate::limits::{COPIES_OF_A_ROW, SMALL_BYTES, UNCOUNTED_BYTES};
use bytes::Bytes;
use kula_types::Overload;
use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicIsize, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    Small = 0,
    Large = 1,
}

/// The class of a message, which decides how far it may fill an account. Lower ones are refused first.
#[derive(Clone, Copy)]
enum Priority {
    Large,
    Small,
    /// At most `UNCOUNTED_BYTES`. Only the coordinator and Paxos count such messages.
    Tiny,
    /// A large message that is the only one of its account, or that needs more than half of an account which is at most half
    /// full. It may pass the account's bounds, so that no row is too large to be read.
    Alone,
}

/// Clones are the same account.
#[derive(Clone)]
pub struct Account(Arc<Node>);

struct Node {
    name: Arc<str>,
    /// The account that this one borrows from. The pool is the root, and has none.
    parent: Option<Account>,
    /// By `Size`: bytes that are not borrowed.
    guaranteed: [usize; 2],
    large_max: usize,
    bytes_max: usize,
    /// By `Size`. A parent's count is below zero for a moment if a release overtakes the charge before it.
    held: [AtomicIsize; 2],
    refusals: AtomicU64,
    /// Largest message that the process has room for now.
    message_max: AtomicUsize,
    /// The line of those who wait for this account.
    line: tokio::sync::Mutex<()>,
    /// Counts the `Buffer`s of this account.
    claims: Arc<()>,
    tree: Arc<Tree>,
}

#[derive(Default)]
struct Tree {
    /// Held from the check of a large message to its charge. Small ones take no lock, so each thread may pass a limit by one.
    deciding: Mutex<()>,
    freed: Notify,
    /// The accounts that borrow from the pool.
    borrowers: Mutex<Vec<Weak<Node>>>,
}

/// Memory of one message, which is returned on drop.
pub struct Grant {
    account: Account,
    size: Size,
    bytes: usize,
}

impl Size {
    pub const fn of(bytes: usize) -> Size {
        if bytes > SMALL_BYTES { Size::Large } else { Size::Small }
    }
}

impl Account {
    /// The root of a tree. It also serves as a bound of its own for a user that sets its grants itself.
    pub fn pool(name: &str, bytes: usize) -> Account {
        Account::new(name.into(), None, [0; 2], [bytes - bytes / 4, bytes])
    }

    /// An account outside a node's tree, whose large messages may hold `large_max`.
    pub fn separate(name: &str, large_max: usize) -> Account {
        Account::pool("pool", usize::MAX).child(name.into(), [0; 2], large_max)
    }

    pub(super) fn child(&self, name: Arc<str>, guaranteed: [usize; 2], large_max: usize) -> Account {
        let limits = [large_max, large_max.saturating_add(large_max / 3)];
        let child = Account::new(name, Some(self.clone()), guaranteed, limits);
        if self.0.parent.is_none() {
            let mut borrowers = self.borrowers();
            borrowers.retain(|borrower| borrower.strong_count() > 0);
            borrowers.push(Arc::downgrade(&child.0));
        }
        child
    }

    fn new(
        name: Arc<str>,
        parent: Option<Account>,
        guaranteed: [usize; 2],
        [large_max, bytes_max]: [usize; 2],
    ) -> Self {
        let tree = parent.as_ref().map_or_else(Arc::default, |parent| parent.0.tree.clone());
        let ((held, refusals, line), message_max) = (Default::default(), usize::MAX.into());
        Account(Arc::new(Node {
            name,
            parent,
            guaranteed,
            large_max,
            bytes_max,
            held,
            refusals,
            message_max,
            line,
            claims: Arc::default(),
            tree,
        }))
    }

    /// The part of this account that one client or one peer may use: half of it, and for large messages at most `large_max`.
    pub fn share(&self, name: &Arc<str>, large_max: usize) -> Account {
        self.child(name.clone(), [0; 2], large_max.min(self.0.large_max / 2))
    }

    /// Refuses larger messages even if they come alone. Nobody may `wait` for such an account, because this wakes no one.
    pub(super) fn limit_messages(&self, bytes_max: usize) {
        self.0.message_max.store(bytes_max, Relaxed);
    }

    pub fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    pub fn guaranteed(&self) -> usize {
        self.0.guaranteed.iter().sum()
    }

    pub fn bytes_max(&self) -> usize {
        self.0.bytes_max
    }

    /// The part of `bytes_max` that large messages may fill.
    pub fn large_max(&self) -> usize {
        self.0.large_max
    }

    pub fn held(&self) -> usize {
        self.held_by(Size::Small) + self.held_by(Size::Large)
    }

    pub fn held_by(&self, size: Size) -> usize {
        usize::try_from(self.0.held[size as usize].load(Relaxed)).unwrap_or(0)
    }

    /// Messages that this account or one of its shares has refused.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Relaxed)
    }

    /// Takes the memory of a message, or refuses it at once.
    pub fn take(&self, bytes: usize) -> Result<Grant, Overload> {
        let mut grant = self.empty_grant(Size::of(bytes));
        grant.grow(bytes).map(|()| grant)
    }

    /// Waits for the memory of a large request, after those who waited before. The caller must hold no other grant.
    pub async fn wait(self, bytes: usize) -> Grant {
        let (mut grant, _own_turn) = (self.empty_grant(Size::Large), self.0.line.lock().await);
        let mut shared_turn = None;
        loop {
            let freed = self.0.tree.freed.notified();
            // A client whose own share is full must not hold up the line of all clients.
            let has_own_room = self.fits(self.priority(Size::Large, bytes, 0), bytes, bytes);
            match self.0.parent.as_ref().filter(|_| !self.is_top() && shared_turn.is_none()) {
                Some(shared) if has_own_room => shared_turn = Some(shared.0.line.lock().await),
                None if grant.try_grow(bytes).is_ok() => return grant,
                Some(_) | None => freed.await,
            }
        }
    }

    /// A grant of no bytes, for a holder that counts several messages of one size together.
    pub fn empty_grant(&self, size: Size) -> Grant {
        Grant { account: self.clone(), size, bytes: 0 }
    }

    pub(super) fn claims(&self) -> Arc<()> {
        self.0.claims.clone()
    }

    /// The bytes for this account's buffers. They end where the pool has lent half of what large messages may have, so that
    /// buffers shrink before a message is refused.
    pub(super) fn spare(&self) -> usize {
        let of_pool = |pool: &Account| (pool.0.large_max / 2).saturating_sub(pool.held().saturating_sub(self.held()));
        self.0.parent.as_ref().map_or(usize::MAX, of_pool).min(self.0.large_max)
    }

    /// Whether a message would be taken now. The answer costs no lock unless the pool is far overdrawn.
    pub fn has_room(&self, size: Size, bytes: usize) -> bool {
        self.full_account(size, bytes, 0).is_none()
    }

    /// Whether the small messages of this account, or of the one whose share it is, have less room left than they hold.
    pub(super) fn is_short(&self) -> bool {
        let held = self.held_by(Size::Small);
        (held > 0 && !self.has_room(Size::Small, held))
            || self.0.parent.as_ref().is_some_and(|shared| !self.is_top() && shared.is_short())
    }

    /// Refuses what `has_room` denies. `own_bytes` of the large ones that this account holds belong to the same request.
    pub fn check(&self, size: Size, bytes: usize, own_bytes: usize) -> Result<(), Overload> {
        self.full_account(size, bytes, own_bytes).map_or(Ok(()), |full| Err(full.refuse()))
    }

    /// Counts a refusal, and describes it.
    pub fn refuse(&self) -> Overload {
        let counted = self.0.parent.as_ref().filter(|_| !self.is_top()).unwrap_or(self);
        counted.0.refusals.fetch_add(1, Relaxed);
        let max = if self.held() > self.0.large_max { self.0.bytes_max } else { self.0.large_max };
        Overload::bytes(&self.0.name, self.held(), max)
    }

    /// Whether this account borrows from the pool, unlike the share of a client.
    fn is_top(&self) -> bool {
        self.0.parent.as_ref().is_none_or(|parent| parent.0.parent.is_none())
    }

    /// The account that refuses `bytes` for a message which holds `own_bytes` already; None if the message is admitted.
    fn full_account(&self, size: Size, bytes: usize, own_bytes: usize) -> Option<&Account> {
        let (mut account, mut borrower, mut asked) = (self, self, bytes);
        loop {
            let held = account.held_by(size).saturating_add(asked);
            let borrowed = held.saturating_sub(account.0.guaranteed[size as usize]).min(asked);
            if borrowed == 0 {
                return None;
            }
            // The pool judges a message as its borrower does, and refuses in that one's name.
            let judge = if account.0.parent.is_some() { account } else { borrower };
            if !account.fits(judge.priority(size, bytes, own_bytes), asked, own_bytes.saturating_add(bytes)) {
                return Some(judge);
            }
            (account, borrower, asked) = (account.0.parent.as_ref()?, account, borrowed);
        }
    }

    fn priority(&self, size: Size, bytes: usize, own_bytes: usize) -> Priority {
        let (others, half) = (self.held_by(size).saturating_sub(own_bytes), self.0.large_max / 2);
        let message_bytes = own_bytes.saturating_add(bytes);
        match size {
            Size::Large if others == 0 || (others <= half && message_bytes > half) => Priority::Alone,
            Size::Large => Priority::Large,
            Size::Small if message_bytes > UNCOUNTED_BYTES => Priority::Small,
            Size::Small => Priority::Tiny,
        }
    }

    /// Whether further `bytes` of a message keep this account within the limit for their priority.
    fn fits(&self, priority: Priority, bytes: usize, message_bytes: usize) -> bool {
        let Node { large_max, bytes_max, .. } = *self.0;
        let (small, large) = (self.held_by(Size::Small), self.held_by(Size::Large));
        // A message that went past the bounds alone takes no room from small ones.
        let all = small.saturating_add(large.min(large_max)).saturating_add(bytes);
        message_bytes <= self.0.message_max.load(Relaxed)
            && match priority {
                Priority::Large => all <= bytes_max - bytes_max / 8 && large.saturating_add(bytes) <= large_max,
                Priority::Small => all <= bytes_max - bytes_max / 8,
                Priority::Tiny => all <= bytes_max,
                Priority::Alone => self.0.parent.is_some() || self.may_overdraw(bytes, message_bytes),
            }
    }

    /// The pool's limit for messages that go alone. It may be overdrawn by twice its part for large messages, or by
    /// `COPIES_OF_A_ROW` of the largest message, which is in several accounts at once and must not refuse itself.
    fn may_overdraw(&self, bytes: usize, message_bytes: usize) -> bool {
        let overdraft = |lent: usize| lent.saturating_add(bytes).saturating_sub(self.0.large_max);
        let usual_max = self.0.large_max.saturating_mul(2);
        if overdraft(self.held_by(Size::Large)) <= usual_max {
            return true;
        }
        // This sum lacks what the pool withholds, so memory that the allocator keeps makes no row unreadable.
        let (mut lent, mut largest) = (0, message_bytes);
        for account in self.borrowers().iter().filter_map(Weak::upgrade).map(Account) {
            let held = account.held_by(Size::Large);
            lent += held.saturating_sub(account.0.guaranteed[Size::Large as usize]);
            // An account without a guaranteed part is no stage of a request, so its excess is buffers and no single message.
            let is_stage = account.0.guaranteed != [0; 2];
            largest = largest.max(if is_stage && held > account.0.large_max { held } else { 0 });
        }
        overdraft(lent) <= usual_max.max(largest.saturating_mul(COPIES_OF_A_ROW))
    }

    fn borrowers(&self) -> MutexGuard<'_, Vec<Weak<Node>>> {
        self.0.tree.borrowers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The differences of what is borrowed add up to the right sum in any order, so no lock is needed.
    fn add(&self, size: Size, bytes: isize) {
        let before = self.0.held[size as usize].fetch_add(bytes, Relaxed);
        let borrowed = |held: isize| held.saturating_sub_unsigned(self.0.guaranteed[size as usize]).max(0);
        let change = borrowed(before + bytes) - borrowed(before);
        if let Some(parent) = self.0.parent.as_ref().filter(|_| change != 0) {
            parent.add(size, change);
        }
    }
}

impl Grant {
    pub fn account(&self) -> &Account {
        &self.account
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes further bytes, or refuses them and keeps what it has. The account's only large message may exceed its limits.
    pub fn grow(&mut self, bytes: usize) -> Result<(), Overload> {
        if self.size == Size::Small && Size::of(self.bytes + bytes) == Size::Large {
            *self = self.account.take(self.bytes + bytes)?;
            return Ok(());
        }
        self.try_grow(bytes).map_err(|full| full.refuse())
    }

    fn try_grow(&mut self, bytes: usize) -> Result<(), Account> {
        let Grant { account, size, bytes: own_bytes } = self;
        let _deciding =
            (*size == Size::Large).then(|| account.0.tree.deciding.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(full) = account.full_account(*size, bytes, *own_bytes) {
            return Err(full.clone());
        }
        account.add(*size, bytes.cast_signed());
        *own_bytes += bytes;
        Ok(())
    }

    /// Sets the bytes without a check: for memory that is given back, or that is in use already.
    pub fn set(&mut self, bytes: usize) {
        let change = bytes.cast_signed() - std::mem::replace(&mut self.bytes, bytes).cast_signed();
        if change != 0 {
            self.account.add(self.size, change);
        }
        // A request waits only while some account holds a large message, so the end of such a message wakes it in any case.
        if change < 0 && self.size == Size::Large {
            self.account.0.tree.freed.notify_waiters();
        }
    }

    /// The same bytes, which hold this grant until their last slice is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        struct Counted {
            bytes: Bytes,
            _grant: Grant,
        }
        impl AsRef<[u8]> for Counted {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Counted { bytes, _grant: self })
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} bytes", self.0.name, self.held())
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of {}", self.bytes, self.account.0.name)
    }
}

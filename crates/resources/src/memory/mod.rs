//! The memory of a node: how `node.memory` is divided, and the accounts that come of it (`docs/internals/memory.md`).

mod account;
mod buffer;
pub mod freed;
pub mod large_read;
#[cfg(test)]
mod tests;

pub use account::{Account, Grant, Size};
pub use buffer::Buffer;

use crate::limits::{
    ANSWER_BYTES_MAX, COPIES_OF_A_ROW, HINT_BYTES_MAX, MESSAGE_BYTES_MIN, PAGE_BYTES_MAX, PROCESS_BYTES,
    SENDER_BYTES_MAX,
};
use std::{
    fmt,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Part (1/80) of the memory for messages that each stage of a request is guaranteed for small ones, and again for large
/// ones. All guarantees together are a third of that memory.
const GUARANTEED_SHARE: usize = 80;

/// The settings from which the sizes of the accounts follow, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryPlan {
    pub total: usize,
    /// Memtables, cache and Bloom filters at their largest. Storage never borrows, so no flush depends on another account.
    pub storage: usize,
    /// Bound of the requests that the node coordinates.
    pub coordinator: usize,
    /// Whether the operator has set that bound, which is then guaranteed.
    pub is_coordinator_set: bool,
}

/// The accounts of one node. Clones share them.
#[derive(Clone)]
pub struct Memory(Arc<Accounts>);

/// Each stage on the way of a request has an account of its own, so that requests at one stage cannot keep those before
/// them from ending. Other components get theirs from `Memory::open`.
pub struct Accounts {
    pub cql_requests: Account,
    pub cql_pages: Account,
    pub cql_answers: Account,
    pub http_bodies: Account,
    /// Answers of HTTP and of the binary protocol.
    pub http_answers: Account,
    pub coordinator: Account,
    /// Replicas' answers that their coordinator has not looked at yet.
    pub coordinator_answers: Account,
    pub proposers: Account,
    pub acceptors: Account,
    pub peer_requests: Account,
    pub replica_answers: Account,
    /// Large blocks of SSTables that reads are working on.
    pub reads: Account,
    pub hints: Account,
    /// All accounts, the fields above among them. Invariant: their names differ.
    opened: Mutex<Vec<Account>>,
    pool: Account,
    /// Bytes of large messages that one account may borrow.
    borrowed_max: usize,
    of_storage: Mutex<Vec<Shown>>,
    total: usize,
    /// Resident memory from which the pool lends less to large messages, and the part of the pool that is withheld for that.
    resident_max: usize,
    withheld: Mutex<Grant>,
}

/// A part of storage, which keeps to its size by itself.
struct Shown {
    name: Arc<str>,
    bytes_max: usize,
    held: Box<dyn Fn() -> usize + Send>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountReport {
    pub name: Arc<str>,
    pub held: usize,
    pub guaranteed: usize,
    pub bytes_max: usize,
    pub refusals: u64,
}

/// The memory of one client at one port, for all its connections.
#[derive(Clone, Debug)]
pub struct ClientMemory {
    pub requests: Account,
    pub answers: Account,
}

impl MemoryPlan {
    /// Bytes that the accounts divide: half of what storage and the process leave. The other half is for the copies of
    /// messages, for connections and background jobs, and for freed memory that the allocator keeps.
    pub fn message_bytes(&self) -> usize {
        let set = if self.is_coordinator_set { self.coordinator } else { 0 };
        let left = [self.storage, PROCESS_BYTES, set].into_iter().fold(self.total, usize::saturating_sub);
        (left / 2).max(MESSAGE_BYTES_MIN)
    }
}

impl Memory {
    pub fn new(plan: &MemoryPlan) -> Memory {
        let guaranteed = plan.message_bytes() / GUARANTEED_SHARE;
        let pool_bytes = plan.message_bytes() / 3 * 2;
        let (small, large) = (plan.coordinator / 4, plan.coordinator - plan.coordinator / 4);
        let of_coordinator = plan.is_coordinator_set.then_some([small, large]);
        let mut accounts = Accounts::new(pool_bytes, guaranteed, pool_bytes / 2, large, of_coordinator);
        accounts.total = plan.total;
        accounts.resident_max = plan.total.saturating_sub(plan.message_bytes() / 4 * 7);
        Memory(Arc::new(accounts))
    }

    /// Accounts without a common bound, each of which holds at most `large_max` of large messages.
    pub fn with_each(large_max: usize) -> Memory {
        Memory(Arc::new(Accounts::new(usize::MAX, 0, large_max, usize::MAX, None)))
    }

    /// The account with this name, which the first call creates. It appears in the metrics, and borrows from the pool like all
    /// others. It has no guaranteed part, so that any number of accounts fit `node.memory`.
    pub fn open(&self, name: &'static str) -> Account {
        let mut all = self.all();
        all.iter().find(|account| &**account.name() == name).cloned().unwrap_or_else(|| {
            let account = open_in(&self.pool, self.borrowed_max, name, [0; 2], usize::MAX);
            all.push(account.clone());
            account
        })
    }

    /// Takes the size of the process from the kernel. The accounts cannot see copies, compaction, repair or what the allocator
    /// keeps, so the pool lends a byte less to large messages for each byte above `resident_max`.
    pub fn set_resident(&self, bytes: usize) {
        let excess = bytes.saturating_sub(self.resident_max).min(self.pool.large_max());
        self.withheld().set(excess);
        // A node without other work reads any row, so that memory which the allocator keeps makes none unreadable.
        let is_busy = self.pool.held_by(Size::Small) > 0;
        self.reads.limit_messages(if is_busy {
            self.total.saturating_sub(bytes) / COPIES_OF_A_ROW
        } else {
            usize::MAX
        });
    }

    /// The value of `node.memory`.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Adds a part of storage to the reports.
    pub fn show(&self, name: &str, bytes_max: usize, held: impl Fn() -> usize + Send + 'static) {
        self.of_storage().push(Shown { name: name.into(), bytes_max, held: Box::new(held) });
    }

    /// The state of all accounts, of the pool, and of the parts of storage.
    pub fn report(&self) -> Vec<AccountReport> {
        let of_account = |account: &Account| AccountReport {
            name: account.name().clone(),
            held: account.held(),
            guaranteed: account.guaranteed(),
            bytes_max: account.bytes_max(),
            refusals: account.refusals(),
        };
        let of_shown = |Shown { name, bytes_max, held }: &Shown| AccountReport {
            name: name.clone(),
            held: held(),
            guaranteed: *bytes_max,
            bytes_max: *bytes_max,
            refusals: 0,
        };
        let (pool, held) = (of_account(&self.pool), self.withheld().bytes());
        let excess = AccountReport {
            name: "process/excess".into(),
            held,
            guaranteed: 0,
            bytes_max: self.pool.large_max(),
            refusals: 0,
        };
        let of_pool = [AccountReport { held: pool.held.saturating_sub(held), ..pool }, excess];
        self.all().iter().map(of_account).chain(of_pool).chain(self.of_storage().iter().map(of_shown)).collect()
    }

    fn withheld(&self) -> MutexGuard<'_, Grant> {
        self.withheld.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn of_storage(&self) -> MutexGuard<'_, Vec<Shown>> {
        self.of_storage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Accounts {
    /// `of_coordinator` is the guaranteed part of that account, if the operator has set one.
    fn new(
        pool_bytes: usize,
        guaranteed: usize,
        borrowed_max: usize,
        coordinator_max: usize,
        of_coordinator: Option<[usize; 2]>,
    ) -> Accounts {
        let pool = Account::pool("pool", pool_bytes);
        let mut opened = Vec::new();
        let mut guaranteeing = |name: &str, guaranteed: [usize; 2], large_max: usize| {
            let account = open_in(&pool, borrowed_max, name, guaranteed, large_max);
            opened.push(account.clone());
            account
        };
        let usual = |large_max: usize| [guaranteed.min(large_max); 2];
        let coordinator =
            guaranteeing("coordinator", of_coordinator.unwrap_or(usual(coordinator_max)), coordinator_max);
        let mut account = |name: &str, large_max: usize| guaranteeing(name, usual(large_max), large_max);
        Accounts {
            cql_requests: account("cql/requests", usize::MAX),
            cql_pages: account("cql/pages", PAGE_BYTES_MAX),
            cql_answers: account("cql/answers", ANSWER_BYTES_MAX),
            http_bodies: account("http/bodies", usize::MAX),
            http_answers: account("http/answers", ANSWER_BYTES_MAX),
            coordinator,
            coordinator_answers: account("coordinator/answers", coordinator_max),
            proposers: account("paxos/proposer", usize::MAX),
            acceptors: account("paxos/acceptor", usize::MAX),
            peer_requests: account("transport/requests", usize::MAX),
            replica_answers: account("replica/answers", usize::MAX),
            reads: account(large_read::READS, usize::MAX),
            hints: account("handoff", HINT_BYTES_MAX),
            opened: Mutex::new(opened),
            borrowed_max,
            total: usize::MAX,
            resident_max: usize::MAX,
            withheld: Mutex::new(pool.empty_grant(Size::Large)),
            pool,
            of_storage: Mutex::default(),
        }
    }

    fn all(&self) -> MutexGuard<'_, Vec<Account>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The one rule of all accounts: each borrows the same from the pool, unless its own `large_max` is lower.
fn open_in(pool: &Account, borrowed_max: usize, name: &str, guaranteed: [usize; 2], large_max: usize) -> Account {
    pool.child(name.into(), guaranteed, large_max.min(guaranteed[Size::Large as usize].saturating_add(borrowed_max)))
}

/// The memory of a part that runs outside a node, as in a test.
impl Default for Memory {
    fn default() -> Memory {
        Memory::with_each(usize::MAX)
    }
}

impl Deref for Memory {
    type Target = Accounts;

    fn deref(&self) -> &Accounts {
        &self.0
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all().iter()).finish()
    }
}

impl ClientMemory {
    /// Whether the client must be slowed before it is refused. Each of its connections then has one open request at a time.
    pub fn is_short(&self) -> bool {
        self.requests.is_short() || self.answers.is_short()
    }

    /// Counts a small request that has arrived. It is never refused, because `is_short` bounds the number of such requests.
    pub fn count_request(&self, bytes: usize) -> Grant {
        let mut grant = self.requests.empty_grant(Size::Small);
        grant.set(bytes);
        grant
    }

    /// One client's share of a port's memory, which refusals call `name`.
    pub fn share(&self, name: &str) -> ClientMemory {
        let name = name.into();
        ClientMemory {
            requests: self.requests.share(&name, SENDER_BYTES_MAX),
            answers: self.answers.share(&name, usize::MAX),
        }
    }
}

//! Password checks, off the threads of requests and within bounds (promise P25).
//!
//! One actor, `access/passwords`, computes all hashes, and rests after each wrong password. So a flood of wrong passwords takes
//! a third of one thread and the memory of one hash, while a crowd with right ones gets in at the thread's full speed. Client
//! addresses take turns at it. A check begins only while its login still waits.
//!
//! A costly bcrypt hash and its rest would take most of the time that a login may wait, and every role can give itself one.
//! So such hashes wait in a line of their own first, and only that line rests after them.
//!
//! A login that was verified is remembered, also if its client has given up meanwhile, and costs one
//! keyed BLAKE3 hash from then on. That holds only for the address that it came from: otherwise a stranger could try
//! passwords at that speed, and take each answer that does not come at once for a wrong one.

use crate::{AccessError, Password, PasswordHash, limits, password::Function};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Registry, Reply, child, supervised,
};
use kula_clock::{Entropy, EntropyError};
use kula_types::Set;
use std::{
    net::IpAddr,
    sync::{Arc, PoisonError, RwLock},
};
use tokio::sync::{Mutex, OwnedMutexGuard};

const PATH: &str = "access/passwords";

pub(crate) struct Passwords {
    actor: ActorRef<PasswordsActor>,
    entropy: Arc<dyn Entropy>,
    /// Key of `fingerprint`, drawn for this process.
    key: [u8; 32],
    /// Fingerprints of address, stored hash and password. A new password has a new hash, which ends the old entries.
    verified: Arc<Verified>,
    /// First come, first served. The waiters are bounded by the connections of the front ends.
    login_queues: Vec<Mutex<()>>,
    address_queues: Vec<Arc<Mutex<()>>>,
    /// The turn at the thread. Logins wait here and not in the mailbox, so one that gives up leaves the line.
    thread: Arc<Mutex<()>>,
    /// The one place that all costly hashes have in the other lines.
    costly: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Verified(RwLock<Set<[u8; 32]>>);

impl Verified {
    fn contains(&self, fingerprint: &[u8; 32]) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).contains(fingerprint)
    }

    fn insert(&self, fingerprint: [u8; 32]) {
        let mut verified = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if verified.len() >= limits::VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(fingerprint);
    }
}

pub(crate) struct PasswordsActor;

/// Work for the thread. The turn of the client's address ends with the work, also if the client has gone by then.
#[derive(Message)]
#[rtype(result = "()")]
struct Compute {
    /// Returns whether the work was of use, as the check of a right password is.
    work: Box<dyn FnOnce() -> bool + Send>,
    turns: [OwnedMutexGuard<()>; 2],
    costly: Option<OwnedMutexGuard<()>>,
}

pub(crate) fn spawn(
    entropy: Arc<dyn Entropy>,
    thread: ActorThread,
    registry: &Registry,
) -> Result<(Passwords, ChildSpec), EntropyError> {
    let mut key = [0; 32];
    entropy.fill(&mut key)?;
    let (actor, spec) = child(registry, PATH, MailboxConfig::default(), OnPanic::Restart, thread, || PasswordsActor);
    let login_queues = (0..limits::LOGIN_QUEUES).map(|_| Mutex::default()).collect();
    let address_queues = (0..limits::ADDRESS_QUEUES).map(|_| Arc::default()).collect();
    Ok((
        Passwords {
            actor,
            entropy,
            key,
            verified: Arc::default(),
            login_queues,
            address_queues,
            thread: Arc::default(),
            costly: Arc::default(),
        },
        spec,
    ))
}

fn overloaded() -> AccessError {
    AccessError::overloaded(PATH)
}

impl Passwords {
    /// Whether the password is that of `hash`.
    pub async fn verify(
        &self,
        client: IpAddr,
        role: &str,
        hash: &PasswordHash,
        password: &[u8],
    ) -> Result<bool, AccessError> {
        let fingerprint = self.fingerprint(client, &[&hash.salt, &hash.hash, password]);
        let is_known = || self.verified.contains(&fingerprint);
        if is_known() {
            return Ok(true);
        }
        let Ok(password) = Password::new(password) else { return Ok(false) };
        let check = async {
            let _turn = self.queue(&self.login_queues, client, role).lock().await;
            // A pool opens many connections at once, and the first one's check serves them all.
            if is_known() {
                return Ok(true);
            }
            let is_costly = matches!(hash.function, Function::Bcrypt { cost } if cost > limits::BCRYPT_COST_USUAL);
            let costly = if is_costly { Some(self.costly.clone().lock_owned().await) } else { None };
            let (hash, verified) = (hash.clone(), self.verified.clone());
            let check = move || {
                // The check of an earlier login, which has given up, may have ended since.
                let is_right = verified.contains(&fingerprint) || hash.matches(&password);
                is_right.then(|| verified.insert(fingerprint))
            };
            let is_right = self.compute(client, costly, check).await?.is_some();
            if !is_right {
                tokio::time::sleep(limits::WRONG_PASSWORD_PAUSE).await;
            }
            Ok(is_right)
        };
        // Boxed, so that the futures of all other requests stay small.
        Box::pin(tokio::time::timeout(limits::LOGIN_WAIT_MAX, check)).await.unwrap_or_else(|_| Err(overloaded()))
    }

    /// The hash of a new password, with a new salt.
    pub async fn hash(&self, client: IpAddr, password: Password) -> Result<PasswordHash, AccessError> {
        let mut salt = [0; 16];
        self.entropy.fill(&mut salt).map_err(|_| overloaded())?;
        let hashed = self.compute(client, None, move || PasswordHash::new(&password, salt));
        tokio::time::timeout(limits::LOGIN_WAIT_MAX, hashed)
            .await
            .unwrap_or_else(|_| Err(overloaded()))?
            .ok_or_else(overloaded)
    }

    async fn compute<T: Send + 'static>(
        &self,
        client: IpAddr,
        costly: Option<OwnedMutexGuard<()>>,
        work: impl FnOnce() -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, AccessError> {
        let of_address = self.queue(&self.address_queues, client, "").clone().lock_owned().await;
        let (turns, (reply, answer)) = ([of_address, self.thread.clone().lock_owned().await], Reply::pair());
        let work = move || {
            let result = work();
            let is_of_use = result.is_some();
            reply.send(result);
            is_of_use
        };
        self.actor.tell(Compute { work: Box::new(work), turns, costly })?;
        answer.await.map_err(|_| overloaded())
    }

    /// The key is secret, so no client can choose with whom it shares a queue.
    fn queue<'a, T>(&self, queues: &'a [T], client: IpAddr, role: &str) -> &'a T {
        let [low, high, ..] = self.fingerprint(client, &[role.as_bytes()]);
        &queues[usize::from(u16::from_le_bytes([low, high])) % queues.len()]
    }

    /// Only the last part may vary in length.
    fn fingerprint(&self, client: IpAddr, parts: &[&[u8]]) -> [u8; 32] {
        let address = match client {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(&address.octets());
        for part in parts {
            hasher.update(part);
        }
        hasher.finalize().into()
    }
}

impl Actor for PasswordsActor {
    type Context = KulaContext<Self>;
}

supervised!(PasswordsActor);

impl Handler<Compute> for PasswordsActor {
    type Result = ();

    fn handle(&mut self, Compute { work, turns, costly }: Compute, ctx: &mut Self::Context) {
        let began = tokio::time::Instant::now();
        if !work() {
            let resting = (costly.is_none().then_some(turns), costly);
            ctx.run_later(limits::REST_PER_WRONG_CHECK * began.elapsed(), |_, _| drop(resting));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_actor::{Backoff, Intensity, Strategy, Supervisor};
    use std::time::Duration;
    use tokio::{task::LocalSet, time::timeout};

    // Promise: P25
    #[test]
    fn of_a_crowd_that_gives_up_only_the_first_is_checked_and_that_check_is_kept() {
        let entropy = Arc::new(kula_clock::SeededEntropy::new(1));
        let hash = PasswordHash::new(&Password::new(b"right").unwrap(), [1; 16]).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let (passwords, spec) = spawn(entropy, ActorThread::Local, &Registry::new()).unwrap();
            let log = slog::Logger::root(slog::Discard, slog::o!());
            let mut root = Supervisor::new("node", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
            root.add(spec);
            let log_in = |client| Box::pin(passwords.verify([10, 0, 0, client].into(), "ann", &hash, b"right"));
            let is_in_at_once = |client| {
                let (mut login, mut cx) = (log_in(client), std::task::Context::from_waker(std::task::Waker::noop()));
                login.as_mut().poll(&mut cx).is_ready()
            };
            let story = async {
                assert!(!(1..=20).any(is_in_at_once));
                tokio::time::sleep(Duration::from_secs(1)).await;
                assert_eq!([1, 2, 3].map(is_in_at_once), [true, false, false]);
                assert!(timeout(Duration::from_secs(1), log_in(3)).await.unwrap().unwrap());
            };
            root.run(story).await.unwrap();
        });
    }

    #[test]
    fn the_rest_after_a_costly_hash_holds_only_other_costly_ones() {
        let entropy = Arc::new(kula_clock::SeededEntropy::new(1));
        let [cheap, costly] =
            [4, 14].map(|cost| PasswordHash { function: Function::Bcrypt { cost }, ..PasswordHash::NONE });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let (passwords, spec) = spawn(entropy, ActorThread::Local, &Registry::new()).unwrap();
            let log = slog::Logger::root(slog::Discard, slog::o!());
            let mut root = Supervisor::new("node", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
            root.add(spec);
            let story = async {
                let refusal = async |client: u8, hash: &PasswordHash| {
                    let outcome = passwords.verify([10, 0, 0, client].into(), "ann", hash, b"wrong").await;
                    assert!(!outcome.unwrap_or(false));
                };
                refusal(1, &costly).await;
                refusal(2, &cheap).await;
                assert!(passwords.costly.try_lock().is_err(), "the cheap check has waited for the end of the rest");
            };
            root.run(story).await.unwrap();
        });
    }
}

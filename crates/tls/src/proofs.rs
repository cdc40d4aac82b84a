//! The certificates by which open connections were admitted. A connection ends when its certificate would no longer pass.

use crate::certificate::Certificate;
use futures::task::AtomicWaker;
use rustls::pki_types::CertificateDer;
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU8, Ordering},
    },
    time::SystemTime,
};

/// A value that only the two ends of one TLS connection know (RFC 5705).
pub(crate) type Binding = [u8; 32];

/// The other side's certificate on one connection.
pub(crate) struct Proof {
    pub side: Side,
    pub binding: Binding,
    pub shown: Mutex<Shown>,
    verdict: AtomicU8,
    pub waker: AtomicWaker,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    /// A peer that has connected to this node.
    Caller,
    /// A peer to which this node has connected. Only this side can reach the other again, so it renews the proof.
    Called,
}

/// The facts of one handshake.
#[derive(Clone)]
pub(crate) struct Shown {
    pub chain: Vec<CertificateDer<'static>>,
    pub certificate: Certificate,
    /// The end of the chain or of its authority, and the number of this node's settings that have judged it.
    pub judged: (SystemTime, u64),
    /// The number of the settings whose certificate this node has shown.
    pub own: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Verdict {
    Valid,
    /// This node has a new certificate, which the peer should see before the old one ends.
    Outdated,
    /// The connection ends unless the peer shows a valid certificate at once.
    Failing,
    Ended,
}

impl Proof {
    pub fn shown(&self) -> MutexGuard<'_, Shown> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn verdict(&self) -> Verdict {
        [Verdict::Valid, Verdict::Outdated, Verdict::Failing, Verdict::Ended]
            [usize::from(self.verdict.load(Ordering::Acquire))]
    }

    /// `Ended` is final.
    pub fn judge(&self, verdict: Verdict) {
        let change = |old| (old != Verdict::Ended as u8 && old != verdict as u8).then_some(verdict as u8);
        if self.verdict.fetch_update(Ordering::AcqRel, Ordering::Acquire, change).is_ok() {
            self.waker.wake();
        }
    }
}

/// The proofs of a node's open connections.
#[derive(Default)]
pub(crate) struct Proofs(Mutex<Vec<Weak<Proof>>>);

impl Proofs {
    pub fn add(&self, side: Side, binding: Binding, shown: Shown) -> Arc<Proof> {
        let proof = Arc::new(Proof {
            side,
            binding,
            shown: shown.into(),
            verdict: AtomicU8::new(0),
            waker: AtomicWaker::new(),
        });
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            all.retain(|proof| proof.strong_count() > 0);
            let room = all.len();
            all.reserve(room);
        }
        all.push(Arc::downgrade(&proof));
        proof
    }

    pub fn open(&self) -> Vec<Arc<Proof>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }
}

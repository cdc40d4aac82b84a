//! A summary of recent events, which samples them once they are many and forgets them after two windows.

use crate::{
    limits::{EXACT_REQUESTS, SAMPLED_ONE_IN, WINDOW},
    lock,
};
use kula_types::{Mono, span::millis};
use std::{
    mem::take,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

#[derive(Default)]
pub(crate) struct Windowed<T> {
    count: AtomicU64,
    /// The value of `count` at the start of the current window.
    count_before: AtomicU64,
    /// A time in ms up to which the current window lasts, so that an event that is not sampled needs no lock.
    lasts_until: AtomicU64,
    windows: Mutex<Windows<T>>,
}

#[derive(Default)]
struct Windows<T> {
    /// Start of the current window; None before the first event.
    began: Option<Mono>,
    current: T,
    /// The window before; None if the current one follows a pause.
    previous: Option<T>,
}

/// A summary, and the time that it covers.
#[derive(Clone, Debug, Default)]
pub struct Recent<T> {
    pub summary: T,
    /// At least a second, so that the first few events make no enormous rate.
    pub span: Duration,
}

impl<T: Clone + Default> Windowed<T> {
    /// Counts an event. Returns the number of events that it stands for, if it is to be measured.
    pub fn sample(&self, now: Mono) -> Option<u64> {
        if millis(now.0) >= self.lasts_until.load(Relaxed) {
            self.record(now, |_| ());
        }
        let number = self.count.fetch_add(1, Relaxed);
        if number.saturating_sub(self.count_before.load(Relaxed)) < EXACT_REQUESTS {
            return Some(1);
        }
        // A fixed stride would see only one step of a client that repeats a few.
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed ^ (mixed >> 32)).wrapping_mul(0xbf58_476d_1ce4_e5b9) < u64::MAX / SAMPLED_ONE_IN)
            .then_some(SAMPLED_ONE_IN)
    }

    /// All events so far.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    pub fn record(&self, now: Mono, change: impl FnOnce(&mut T)) {
        let mut windows = self.at(now);
        self.lasts_until.store(millis(windows.began.get_or_insert(now).after(WINDOW).0), Relaxed);
        change(&mut windows.current);
    }

    pub fn is_idle(&self, now: Mono) -> bool {
        lock(&self.windows).began.is_none_or(|began| now.since(began) >= 2 * WINDOW)
    }

    /// The current window, with the one before added by `add`.
    pub fn recent(&self, now: Mono, add: impl FnOnce(&mut T, &T)) -> Recent<T> {
        let windows = self.at(now);
        let (mut summary, mut span) = (windows.current.clone(), now.since(windows.began.unwrap_or(now)));
        if let Some(previous) = &windows.previous {
            add(&mut summary, previous);
            span += WINDOW;
        }
        Recent { summary, span: span.max(Duration::from_secs(1)) }
    }

    fn at(&self, now: Mono) -> MutexGuard<'_, Windows<T>> {
        let mut windows = lock(&self.windows);
        let Some(next) = windows.began.map(|began| began.after(WINDOW)).filter(|next| *next <= now) else {
            return windows;
        };
        let (ended, follows) = (take(&mut windows.current), now < next.after(WINDOW));
        (windows.began, windows.previous) = (follows.then_some(next), follows.then_some(ended));
        self.count_before.store(self.count(), Relaxed);
        windows
    }
}

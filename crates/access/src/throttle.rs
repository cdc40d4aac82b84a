//! The limits of a role at one node (promise P25).
//!
//! A request is admitted while the role's debt is below `limits::BURST`. The size of an answer is known only afterwards, so it
//! becomes a debt that delays later requests.

use crate::{AccessError, Principal, limits::BURST};
use kula_resources::RateLimiter;
use kula_types::Mono;
use std::{
    str::FromStr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The numbers are positions in the stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    RequestsPerSecond = 0,
    BytesPerSecond = 1,
    InFlight = 2,
}

/// The recent requests of a role.
#[derive(Debug, Default)]
pub(crate) struct Usage(Mutex<Used>);

#[derive(Debug, Default)]
struct Used {
    /// The limits under which the debts were made. A debt ends with its limit.
    limits: [u64; Limit::ALL.len()],
    requests: RateLimiter,
    bytes: RateLimiter,
    in_flight: u64,
}

/// One admitted request, which is in flight until this is dropped. Empty for a role without limits.
#[derive(Debug)]
pub struct Permit(Option<Arc<Usage>>);

impl Limit {
    pub const ALL: [Limit; 3] = [Limit::RequestsPerSecond, Limit::BytesPerSecond, Limit::InFlight];

    /// The name in JSON and in the `OPTIONS` of CQL.
    pub const fn name(self) -> &'static str {
        match self {
            Limit::RequestsPerSecond => "requests_per_second",
            Limit::BytesPerSecond => "bytes_per_second",
            Limit::InFlight => "in_flight",
        }
    }
}

impl FromStr for Limit {
    type Err = AccessError;

    fn from_str(text: &str) -> Result<Limit, AccessError> {
        let unknown =
            || AccessError::invalid(format!("the limits of a role are {}", Limit::ALL.map(Limit::name).join(", ")));
        Limit::ALL.into_iter().find(|limit| limit.name() == text).ok_or_else(unknown)
    }
}

impl Usage {
    fn lock(&self) -> MutexGuard<'_, Used> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Principal {
    /// Counts a request, unless the role has reached a limit. A refused request is not counted.
    pub fn admit(&self, now: Mono) -> Result<Permit, AccessError> {
        if self.limits.iter().all(|max| *max == 0) {
            return Ok(Permit(None));
        }
        let mut used = self.usage.lock();
        if used.limits != self.limits {
            *used = Used { limits: self.limits, in_flight: used.in_flight, ..Used::default() };
        }
        for limit in Limit::ALL {
            let max = self.limits[limit as usize];
            let is_reached = match limit {
                Limit::RequestsPerSecond => used.requests.debt(now) >= BURST,
                Limit::BytesPerSecond => used.bytes.debt(now) >= BURST,
                Limit::InFlight => max > 0 && used.in_flight >= max,
            };
            if is_reached {
                return Err(AccessError::Limited { role: self.name().clone(), limit, max });
            }
        }
        used.in_flight += 1;
        used.requests.charge(now, 1, self.limits[Limit::RequestsPerSecond as usize]);
        Ok(Permit(Some(self.usage.clone())))
    }
}

impl Permit {
    /// Whether `charge` has an effect, so that a caller can save the work of counting bytes.
    pub fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Counts bytes of the request or of its answer.
    pub fn charge(&self, bytes: u64, now: Mono) {
        if let Some(usage) = &self.0 {
            let mut used = usage.lock();
            let per_second = used.limits[Limit::BytesPerSecond as usize];
            used.bytes.charge(now, bytes, per_second);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(usage) = &self.0 {
            usage.lock().in_flight -= 1;
        }
    }
}

//! The limits of a role at one node (promise P25).
//!
//! A request is admitted while the role's debt is below `limits::BURST`. The size of an answer is known only afterwards, so it
//! becomes a debt that delays later requests.

use crate::{AccessError, Principal, limits::BURST};
use kula_resources::{RateLimiter, Sender};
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
    /// The role's share of the turns; 0 counts as 1.
    Weight = 3,
    StatementTimeoutMs = 4,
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
#[derive(Debug, Default)]
pub struct Permit(Option<Arc<Usage>>);

impl Limit {
    pub const ALL: [Limit; 5] =
        [Limit::RequestsPerSecond, Limit::BytesPerSecond, Limit::InFlight, Limit::Weight, Limit::StatementTimeoutMs];
    /// The number of limits that refuse requests, which come first.
    pub(crate) const REFUSING: usize = 3;

    /// The name in JSON and in the `OPTIONS` of CQL.
    pub const fn name(self) -> &'static str {
        match self {
            Limit::RequestsPerSecond => "requests_per_second",
            Limit::BytesPerSecond => "bytes_per_second",
            Limit::InFlight => "in_flight",
            Limit::Weight => "weight",
            Limit::StatementTimeoutMs => "statement_timeout_ms",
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

/// The client under which a request takes its turn. `role` is None at a node without roles.
#[inline]
pub fn sender(role: Option<&Principal>, address: std::net::IpAddr) -> Sender {
    let weight = role.map_or(1, |role| role.limit(Limit::Weight));
    Sender { role: role.map(|role| role.name().shared()), weight, address: address.to_canonical() }
}

impl Principal {
    /// The value of a limit; 0 if it is not set.
    pub fn limit(&self, limit: Limit) -> u64 {
        self.limits[limit as usize]
    }

    /// Whether any limit can refuse a request.
    pub fn is_limited(&self) -> bool {
        self.limits[..Limit::REFUSING].iter().any(|max| *max > 0)
    }

    /// Counts a request, unless the role has reached a limit. A refused request is not counted.
    pub fn admit(&self, now: Mono) -> Result<Permit, AccessError> {
        if !self.is_limited() {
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
                Limit::Weight | Limit::StatementTimeoutMs => false,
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

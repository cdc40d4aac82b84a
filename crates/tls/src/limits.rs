//! Bounds of TLS and certificates, each with its reason.

use std::time::Duration;

const DAY_SECONDS: u64 = 24 * 3_600;

/// Longest time for a client's handshake, as for the head of a request (`docs/internals/promises.md`, P24).
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for which a refused connection stays half open, so that the other side can still read why.
pub const PARTING_TIME_MAX: Duration = Duration::from_secs(1);
/// Bytes of a certificate or key file. A bundle of all public authorities has a quarter of it.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
/// Interval at which a node reads its files again. New ones must be in use within 10 s.
pub const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// Time before its end from which a certificate is reported, and renewed by `kula cert rotate`.
pub const EXPIRES_SOON: Duration = Duration::from_secs(30 * DAY_SECONDS);
/// A client's certificate with a shorter life is renewed by a program, so only its last third is reported.
pub(crate) const SHORT_LIFE: Duration = Duration::from_secs(3 * DAY_SECONDS);
/// Time for which a client's expiring certificate is still reported after its connection. Some clients connect for one request.
pub(crate) const REPORTED_FOR: Duration = Duration::from_secs(20);
/// A new certificate is valid from this long ago, for machines whose clocks are behind.
pub const BACKDATED_BY: Duration = Duration::from_secs(3_600);
/// Default lifetime of a node's or a client's certificate.
pub const LIFETIME: Duration = Duration::from_secs(365 * DAY_SECONDS);
/// Lifetime of an authority, and the longest of any certificate.
pub const LIFETIME_MAX: Duration = Duration::from_secs(3_650 * DAY_SECONDS);
/// Bytes of a common name (RFC 5280, `ub-common-name`).
pub const NAME_BYTES_MAX: usize = 64;
/// A certificate and its key are two files, so a client that finds them unequal reads them again after this pause.
pub const REREAD_AFTER: Duration = Duration::from_millis(100);
/// The last second of the year 9999, since 1970: the latest date that a certificate can carry.
pub const DATE_MAX: Duration = Duration::from_secs(253_402_300_799);

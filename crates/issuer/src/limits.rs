//! Bounds of the issuer, each with its reason.

use std::time::Duration;

/// Bytes of a request or an answer. A token, a signing request and a chain have about 1 KiB each.
pub const LINE_BYTES_MAX: u64 = 64 << 10;
/// Time for one exchange, from the connection to the answer. The API server may take 10 s of it.
pub const EXCHANGE_TIME_MAX: Duration = Duration::from_secs(15);
/// Connections that the issuer serves at once; further ones wait to be accepted.
pub const CONNECTIONS_MAX: usize = 256;
/// Pause between two checks whether a certificate is due. The pods follow a new CA within this time.
pub const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Pause before a pod without a certificate asks again.
pub const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Time after which a pod without a certificate gives up, so that Kubernetes shows it as failing.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(120);

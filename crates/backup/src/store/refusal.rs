//! The meaning of each cloud's errors. Pure.

use super::Cloud;
use crate::BackupError;
use std::error::Error;
use ureq::http::HeaderMap;

/// The codes with which S3, STS and their imitations refuse a request that may succeed later, whatever their status.
const PASSING_CODES: [&str; 13] = [
    "RequestTimeout",
    "RequestTimeoutException",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "TooManyRequestsException",
    "PriorRequestNotComplete",
    "SlowDown",
    // The body was harmed on its way.
    "IncompleteBody",
    "BadDigest",
    "XAmzContentSHA256Mismatch",
    // STS cannot reach the issuer of a web identity, or the token's file has not been renewed yet.
    "IDPCommunicationError",
    "InvalidIdentityToken",
    "ExpiredTokenException",
];

/// A request that has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{error}")]
pub struct Refusal {
    /// The answer's status; None if there was no answer, or if `error` says all.
    pub status: Option<u16>,
    pub error: BackupError,
}

impl From<object_store::Error> for Refusal {
    fn from(error: object_store::Error) -> Refusal {
        let mut causes = std::iter::successors(Some(&error as &dyn Error), |cause| Error::source(*cause));
        let unreadable =
            || Refusal { status: None, error: BackupError::Silent { why: "its answer cannot be read".into() } };
        causes.find_map(|cause| cause.downcast_ref::<Refusal>()).cloned().unwrap_or_else(unreadable)
    }
}

/// Whether an object cannot be read at once. A thawed copy does not count, because it is removed again after some days.
/// Google's class `ARCHIVE` is read like any other.
pub(super) fn is_archived(headers: &HeaderMap) -> bool {
    let class = headers.get("x-amz-storage-class");
    class.is_some_and(|class| class == "GLACIER" || class == "DEEP_ARCHIVE")
        || headers.contains_key("x-amz-archive-status")
        || headers.get("x-ms-access-tier").is_some_and(|tier| tier == "Archive")
}

/// Only the code of the server's error is quoted, because its message may repeat the credentials.
pub(super) fn refusal(cloud: Cloud, status: u16, headers: &HeaderMap, body: &str) -> Refusal {
    // Azure's header also comes with the answer to a HEAD. Its login service names the cause by a number.
    let code = (headers.get("x-ms-error-code").and_then(|code| code.to_str().ok()))
        .or_else(|| Some(body.split_once("<Code>")?.1))
        .or_else(|| body.get(body.find("AADSTS")?..))
        .unwrap_or_default();
    let code: String = code.chars().take_while(|it| it.is_ascii_alphanumeric() || *it == '.').take(64).collect();
    let why = format!("status {status} {code}").trim_end().to_owned();
    match cloud {
        Cloud::Azure => of_azure(status, &code, why),
        // A quota of Google with this status bounds a rate, and not the room.
        Cloud::Google if status == 429 => Refusal { status: Some(status), error: BackupError::Silent { why } },
        Cloud::Amazon | Cloud::Google => of_s3(status, &code, body, why),
    }
}

/// Google's XML interface has the codes of S3.
fn of_s3(status: u16, code: &str, body: &str, why: String) -> Refusal {
    // The key services of ECS and EKS answer in JSON or plain text.
    let is_throttled = if code.is_empty() { body } else { code }.contains("Throttl");
    let error = match status {
        _ if status == 507 || code.contains("Quota") => BackupError::Full { why },
        _ if is_throttled || PASSING_CODES.contains(&code) => BackupError::Silent { why },
        _ if code == "InvalidObjectState" => BackupError::Archived { object: String::new() },
        404 => BackupError::NotFound { what: format!("the bucket does not exist: {why}") },
        408 | 409 | 429 | 500.. => BackupError::Silent { why },
        _ => BackupError::Denied { why },
    };
    // Without a status, a bucket that is gone is not taken for a missing object.
    Refusal { status: Some(status).filter(|_| code != "NoSuchBucket"), error }
}

fn of_azure(status: u16, code: &str, why: String) -> Refusal {
    let error = match (status, code) {
        (_, "BlobArchived" | "BlobBeingRehydrated") => BackupError::Archived { object: String::new() },
        (404, _) | (_, "ContainerBeingDeleted") => {
            BackupError::NotFound { what: format!("the container does not exist: {why}") }
        }
        (507, _) => BackupError::Full { why },
        // Status 410 comes from a metadata service during its update.
        (408 | 410 | 429 | 500.., _) => BackupError::Silent { why },
        // Unlike those of S3, Azure's conflicts last: a legal hold, a lease or a snapshot.
        _ => BackupError::Denied { why },
    };
    let status = match (status, code) {
        // The other clouds report a name that is taken as a failed condition.
        (_, "BlobAlreadyExists") => Some(412),
        (404, "BlobNotFound" | "PathNotFound") => Some(404),
        (404, _) => None,
        _ => Some(status),
    };
    Refusal { status, error }
}

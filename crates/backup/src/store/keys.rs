//! The keys that sign the requests to a bucket.
//!
//! The library renews a role's keys five minutes before their end, and fails a request if the renewal fails. Here the renewal
//! is a step of its own. So the old keys serve meanwhile, and an answer of the key service is never taken for the bucket's.

use super::http::Refusal;
use crate::{BackupError, limits};
use kula_clock::stopwatch::now;
use object_store::{
    CredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

pub(super) struct Keys {
    source: AwsCredentialProvider,
    /// The last keys of the source, and the time at which it gave them.
    last: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl Keys {
    pub fn new(source: AwsCredentialProvider) -> Keys {
        Keys { source, last: Mutex::new(None) }
    }

    /// Makes sure that there are keys for the next request.
    pub async fn renew(&self) -> Result<(), BackupError> {
        let fetched = self.source.get_credential().await.map_err(Refusal::from);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let Err(Refusal { status, error }) = fetched.map(|keys| *last = Some((keys, now()))) else { return Ok(()) };
        if last.as_ref().is_some_and(|(_, given)| given.elapsed() < limits::OLD_KEYS_USED_FOR) {
            return Ok(());
        }
        // A service that has given keys before is set up correctly. Status 401 is the end of a session with EC2's metadata.
        let may_pass = last.is_some() || status == Some(401) || matches!(error, BackupError::Silent { .. });
        let cause = match error {
            BackupError::Silent { why } | BackupError::Denied { why } => why,
            _ => format!("status {}", status.unwrap_or(0)),
        };
        let why = format!("the AWS role gives no keys: {cause}");
        Err(if may_pass { BackupError::Silent { why } } else { BackupError::Denied { why } })
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        last.map(|(keys, _)| keys).ok_or_else(|| object_store::Error::Generic { store: "S3", source: "no keys".into() })
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

#[cfg(test)]
mod tests {
    use super::{super::http::refusal, *};

    fn block_on<T>(work: impl Future<Output = T>) -> T {
        futures::FutureExt::now_or_never(work).unwrap()
    }

    /// A key service with one answer; status 200 gives keys.
    #[derive(Debug)]
    struct Service(u16, &'static str);

    #[async_trait::async_trait]
    impl CredentialProvider for Service {
        type Credential = AwsCredential;

        async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
            match self.0 {
                200 => Ok(Arc::new(AwsCredential { key_id: "old".into(), secret_key: "s".into(), token: None })),
                status => Err(object_store::Error::Generic { store: "S3", source: Box::new(refusal(status, self.1)) }),
            }
        }
    }

    #[test]
    fn only_a_wrong_setup_is_final_and_the_old_keys_serve_while_a_renewal_fails() {
        for (status, body, is_final) in [
            (400, "<Code>Throttling</Code>", false),
            (400, "<Code>IDPCommunicationError</Code>", false),
            (400, "<Code>ExpiredTokenException</Code>", false),
            (400, r#"{"code":"ThrottlingException"}"#, false),
            (401, "", false),
            (429, "", false),
            (503, "", false),
            (400, "<Code>ValidationError</Code>", true),
            (403, "<Code>AccessDenied</Code>", true),
            (404, "", true),
        ] {
            let error = block_on(Keys::new(Arc::new(Service(status, body))).renew()).unwrap_err();
            assert_eq!(matches!(error, BackupError::Silent { .. }), !is_final, "{error}");
            let mut keys = Keys::new(Arc::new(Service(200, "")));
            block_on(keys.renew()).unwrap();
            keys.source = Arc::new(Service(status, body));
            block_on(keys.renew()).unwrap();
            assert_eq!(block_on(keys.get_credential()).unwrap().key_id, "old");
            keys.last.get_mut().unwrap().as_mut().unwrap().1 -= limits::OLD_KEYS_USED_FOR;
            assert!(matches!(block_on(keys.renew()), Err(BackupError::Silent { .. })), "{status} {body}");
        }
    }
}

//! The keys that sign the requests to a bucket.
//!
//! The library renews a role's keys five minutes before their end, and fails a request if the renewal fails. Here the renewal
//! is a step of its own. So the old keys serve meanwhile, and an answer of the key service is never taken for the bucket's.

use super::{http::failure, refusal::Refusal};
use crate::{BackupError, background::Waiting, limits};
use kula_clock::stopwatch::now;
use object_store::CredentialProvider;
use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

pub(super) struct Keys<C> {
    source: Arc<dyn CredentialProvider<Credential = C>>,
    /// The words for the role or identity that gives the keys; None for fixed keys.
    issuer: Option<&'static str>,
    /// The last keys of the source, and the time at which it gave them.
    last: Mutex<Option<(Arc<C>, Instant)>>,
    /// Whether the bucket has served a request with keys of this source.
    were_accepted: AtomicBool,
    /// Whether status 404 of the source means that it is being updated. Elsewhere it means that there is no role.
    is_not_found_in_updates: bool,
}

impl<C: Send + Sync + 'static> Keys<C> {
    pub fn new(source: Arc<dyn CredentialProvider<Credential = C>>, issuer: Option<&'static str>) -> Self {
        Keys {
            source,
            issuer,
            last: Mutex::new(None),
            were_accepted: AtomicBool::new(false),
            is_not_found_in_updates: false,
        }
    }

    /// For Azure's metadata service, whose manual asks to repeat a request after status 404.
    pub fn not_found_in_updates(self) -> Self {
        Keys { is_not_found_in_updates: true, ..self }
    }

    /// Carries out a request that these keys sign, on this thread.
    pub fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<T, Refusal> {
        let waiting = Waiting::new().map_err(|error| Refusal { status: None, error })?;
        waiting.until(self.renew()).map_err(|error| Refusal { status: None, error })?;
        let answer = waiting.until(request).inspect(|_| self.were_accepted.store(true, Ordering::Relaxed));
        answer.map_err(|error| match Refusal::from(error) {
            // The next attempt may have new keys.
            Refusal { status, error: BackupError::Denied { why } } if self.have_expired(status, &why) => {
                Refusal { status: None, error: BackupError::Silent { why } }
            }
            refusal => refusal,
        })
    }

    /// Azure and Google answer 401 both to a token that has expired and to one that was never good.
    fn have_expired(&self, status: Option<u16>, why: &str) -> bool {
        let is_no_longer_good = status == Some(401) && self.were_accepted.load(Ordering::Relaxed);
        self.issuer.is_some() && (is_no_longer_good || why.ends_with("ExpiredToken"))
    }

    /// Makes sure that there are keys for the next request.
    async fn renew(&self) -> Result<(), BackupError> {
        let fetched = self.source.get_credential().await.map_err(Refusal::from);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let Err(Refusal { status, error }) = fetched.map(|keys| *last = Some((keys, now()))) else { return Ok(()) };
        if last.as_ref().is_some_and(|(_, given)| given.elapsed() < limits::OLD_KEYS_USED_FOR) {
            return Ok(());
        }
        // A service that has given keys before is set up correctly. Status 401 is the end of a session with EC2's metadata.
        let may_pass = last.is_some() || status == Some(401) || matches!(error, BackupError::Silent { .. });
        let is_not_found = status == Some(404) || matches!(error, BackupError::NotFound { .. });
        let may_pass = may_pass || (is_not_found && self.is_not_found_in_updates);
        let cause = match error {
            BackupError::Silent { why } | BackupError::Denied { why } => why,
            BackupError::NotFound { .. } => "status 404".into(),
            _ => format!("status {}", status.unwrap_or(0)),
        };
        let why = format!("{} gives no keys: {cause}", self.issuer.unwrap_or("the account"));
        Err(if may_pass { BackupError::Silent { why } } else { BackupError::Denied { why } })
    }
}

#[async_trait::async_trait]
impl<C: Send + Sync + 'static> CredentialProvider for Keys<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        last.map(|(keys, _)| keys).ok_or_else(|| failure("no keys"))
    }
}

impl<C> fmt::Debug for Keys<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Cloud, refusal::refusal},
        *,
    };
    use object_store::aws::AwsCredential;
    use ureq::http::HeaderMap;

    const ROLE: Option<&str> = Some("the role");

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
                status => Err(failure(refusal(Cloud::Amazon, status, &HeaderMap::new(), self.1))),
            }
        }
    }

    #[test]
    fn a_refused_token_is_tried_again_only_if_it_is_renewed_and_has_worked() {
        for (issuer, has_worked, may_pass) in [(ROLE, true, true), (ROLE, false, false), (None, true, false)] {
            let keys = Keys::new(Arc::new(Service(200, "")), issuer);
            if has_worked {
                keys.run(async { Ok(()) }).unwrap();
            }
            let error = keys.run(Service(401, "").get_credential()).unwrap_err().error;
            assert_eq!(matches!(error, BackupError::Silent { .. }), may_pass, "{error}");
        }
    }

    #[test]
    fn a_first_404_of_azures_metadata_service_may_pass_and_its_refusals_stay_final() {
        for (status, may_pass) in [(404, true), (429, true), (400, false), (403, false)] {
            let mut keys = Keys::new(Arc::new(Service(status, "")), ROLE).not_found_in_updates();
            let error = keys.run(async { Ok(()) }).unwrap_err().error;
            assert_eq!(matches!(error, BackupError::Silent { .. }), may_pass, "{error}");
            keys.source = Arc::new(Service(200, ""));
            keys.run(async { Ok(()) }).unwrap();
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
            let error = block_on(Keys::new(Arc::new(Service(status, body)), ROLE).renew()).unwrap_err();
            assert_eq!(matches!(error, BackupError::Silent { .. }), !is_final, "{error}");
            let mut keys = Keys::new(Arc::new(Service(200, "")), ROLE);
            block_on(keys.renew()).unwrap();
            keys.source = Arc::new(Service(status, body));
            block_on(keys.renew()).unwrap();
            assert_eq!(block_on(keys.get_credential()).unwrap().key_id, "old");
            keys.last.get_mut().unwrap().as_mut().unwrap().1 -= limits::OLD_KEYS_USED_FOR;
            assert!(matches!(block_on(keys.renew()), Err(BackupError::Silent { .. })), "{status} {body}");
        }
    }
}

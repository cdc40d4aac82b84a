//! A pod's side: one request for a certificate.

use crate::{
    IssuerError,
    limits::EXCHANGE_TIME_MAX,
    messages::{self, Answer, Request},
};
use kula_net::{Net, OsNet};
use kula_tls::{Credentials, Enrolment, Signed};
use std::{error::Error, path::Path};

/// Gets a certificate for a new key from the issuer at `address`, writes both into `directory`, and returns the name in
/// the certificate. The token goes only to a server that the `ca.crt` in `trusted` has certified for that address.
pub async fn request(address: &str, trusted: &Path, token: &str, directory: &Path) -> Result<String, IssuerError> {
    let credentials = Credentials::load(Some(trusted), None)?;
    let enrolment = Enrolment::begin(directory)?;
    let request = Request { token: token.to_owned().into(), signing_request: enrolment.request.clone() };
    let unanswered = |why: String| IssuerError::Unanswered { address: address.into(), why };
    let answer = tokio::time::timeout(EXCHANGE_TIME_MAX, exchange(address, &credentials, &request)).await;
    match answer.map_err(|_| unanswered("timed out".into()))?.map_err(|error| unanswered(error.to_string()))? {
        Answer::Signed { authorities, chain } => Ok(enrolment.finish(&Signed { authorities, chain })?),
        Answer::Refused { why } => Err(IssuerError::Refused { why }),
    }
}

async fn exchange(address: &str, credentials: &Credentials, request: &Request) -> Result<Answer, Box<dyn Error>> {
    let mut socket = credentials.secure(address, OsNet.connect(address).await?).await?;
    messages::send(&mut socket, request).await?;
    Ok(messages::receive(&mut socket).await?)
}

//! `kula cert serve` and `kula cert request`: the two sides of `kula_issuer` as processes of a pod.

use crate::{
    cli::{CertRequest, CertServe},
    client::Failure,
    exit::Verdict,
    input,
    signals::until_stopped,
};
use anyhow::Context;
use kula_clock::stopwatch;
use kula_issuer::{
    Issuer, Policy,
    limits::{CHECK_EVERY, GIVE_UP_AFTER, RETRY_AFTER},
};
use kula_net::{Net, OsNet};
use kula_node::autoscale::provisioner::ApiServer;
use kula_tls::Standing;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

pub fn serve(wanted: &CertServe, authority: PathBuf, lifetime: Duration) -> Result<Verdict, Failure> {
    let api = ApiServer::in_cluster();
    let policy = Policy {
        namespace: api.namespace().context("kula cert serve runs only in a pod of Kubernetes")?,
        statefulset: wanted.statefulset.clone(),
        hosts: wanted.hosts.clone(),
        clients: wanted.clients.clone(),
    };
    let (own_directory, own_host) = (wanted.own_directory.clone(), wanted.own_host.clone());
    let issuer = Issuer { policy, authority, lifetime, own_directory, own_host };
    until_stopped(async {
        let listener = OsNet.listen(&wanted.listen.to_string()).await;
        let listener = listener.with_context(|| format!("cannot listen on {}", wanted.listen))?;
        let user_of = async |token: &str| api.user_of(token).await.map_err(|error| error.to_string());
        match issuer.serve(listener, user_of, |line| errln!("{line}")).await? {}
    })
    .map(|ended| ended.unwrap_or(Verdict::Ok))
}

pub fn request(wanted: &CertRequest, trusted: &Path) -> Result<Verdict, Failure> {
    if wanted.renew {
        return until_stopped(renew(wanted, trusted)).map(|ended| ended.unwrap_or(Verdict::Ok));
    }
    let ended = until_stopped(obtain(wanted, trusted))?;
    Ok(ended.context("stopped before the pod had a certificate")?)
}

/// Asks even if there is a certificate, because the issuer may name other hosts by now.
async fn obtain(wanted: &CertRequest, trusted: &Path) -> Result<Verdict, Failure> {
    let began = stopwatch::now();
    while let Err(error) = ask(wanted, trusted).await {
        if Standing::of(&wanted.to, trusted, kula_tls::now()) != Standing::Unusable {
            errln!("note: the present certificate stays in use: {error:#}");
            break;
        }
        if began.elapsed() > GIVE_UP_AFTER {
            return Err(error.into());
        }
        errln!("no certificate yet: {error:#}");
        tokio::time::sleep(RETRY_AFTER).await;
    }
    Ok(Verdict::Ok)
}

async fn renew(wanted: &CertRequest, trusted: &Path) -> Result<Verdict, Failure> {
    loop {
        if Standing::of(&wanted.to, trusted, kula_tls::now()) != Standing::Current
            && let Err(error) = ask(wanted, trusted).await
        {
            errln!("the certificate is due and was not renewed: {error:#}");
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Reads the token anew each time, because the kubelet replaces it.
async fn ask(wanted: &CertRequest, trusted: &Path) -> anyhow::Result<()> {
    let token = input::open(&wanted.token).and_then(|file| input::text(file, input::CONFIG_BYTES_MAX));
    let token = token.with_context(|| format!("cannot read {}", wanted.token.display()))?;
    let name = kula_issuer::request(&wanted.from, trusted, token.trim(), &wanted.to).await?;
    outln!("{} has a new certificate for {name}", wanted.to.display());
    Ok(())
}

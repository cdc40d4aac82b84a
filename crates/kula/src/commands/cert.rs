//! `kula cert`: output of the commands; `kula_tls::Authority` does the work.

use super::issuer;
use crate::{
    cli::{CERTS, Cert, CertCommand, Global, Holder, Output, RotationStep},
    client::Failure,
    exit::Verdict,
    next, print,
};
use kula_tls::{Authority, Issued, OPERATOR, Subject, date, limits::EXPIRES_SOON};
use serde_json::json;
use std::path::Path;

pub fn run(cert: &Cert, global: &Global) -> Result<Verdict, Failure> {
    let directory = global.certs_of_client().unwrap_or_else(|| CERTS.into());
    let (now, lifetime) = (kula_tls::now(), cert.valid_for);
    let open = || Authority::open(&directory, now, lifetime);
    let command = |words: &[&str]| on_authority(&directory, words);
    let (issued, next) = match &cert.what {
        CertCommand::Serve(serve) => return issuer::serve(serve, directory, lifetime),
        CertCommand::Request(request) => return issuer::request(request, &directory),
        CertCommand::Init => {
            Authority::create(&directory, now, lifetime)?;
            let subject = Subject::Client { name: OPERATOR.into() };
            let operator = Issued { subject, directory: directory.clone(), expires: now + lifetime };
            let issue = command(&["issue", "node", "NAME", "--host", "HOST"]);
            (vec![operator], format!("{issue}: once for each node; keep ca.key on this machine"))
        }
        CertCommand::Issue(holder) => {
            let issued = open()?.issue(subject(holder))?;
            (vec![issued], "copy this directory to its holder, which names it with --certs".into())
        }
        CertCommand::Rotate { ca: None, all } => {
            let authority = open()?;
            let (renewed, ends) = (authority.renew(*all)?, authority.expires()?);
            let next = if ends <= now + EXPIRES_SOON {
                format!("{}: the authority itself ends at {}", command(&["rotate", "--ca", "begin"]), date(ends))
            } else if renewed.is_empty() {
                "nothing: no certificate expires within 30 days".into()
            } else {
                "copy these directories to their holders; nodes load them by themselves".into()
            };
            (renewed, next)
        }
        CertCommand::Rotate { ca: Some(RotationStep::Begin), .. } => {
            let finish = command(&["rotate", "--ca", "finish"]);
            (open()?.begin_rotation()?, format!("copy every directory to its holder, wait 10 s, then {finish}"))
        }
        CertCommand::Rotate { ca: Some(RotationStep::Finish), .. } => (
            open()?.finish_rotation()?,
            "copy every directory to its holder again, which ends its trust in the old authority".into(),
        ),
    };
    show(&issued, &next, global.output);
    Ok(Verdict::Ok)
}

fn subject(holder: &Holder) -> Subject {
    match holder {
        Holder::Node { name, hosts } if hosts.is_empty() => {
            Subject::Node { name: name.clone(), hosts: vec![name.clone()] }
        }
        Holder::Node { name, hosts } => Subject::Node { name: name.clone(), hosts: hosts.clone() },
        Holder::Client { name } => Subject::Client { name: name.clone() },
    }
}

fn on_authority(directory: &Path, words: &[&str]) -> String {
    let place = directory.to_string_lossy();
    let certs: &[&str] = if directory == Path::new(CERTS) { &[] } else { &["--certs", &place] };
    next::command(&[&["cert"], words, certs].concat())
}

fn show(all: &[Issued], next: &str, output: Output) {
    let row = |Issued { subject, directory, expires }: &Issued| {
        [subject.kind().into(), subject.name().into(), date(*expires), directory.display().to_string()]
    };
    if output == Output::Json {
        let entry = |[kind, name, expires, directory]: [String; 4]| json!({ "kind": kind, "name": name, "expires": expires, "directory": directory });
        outln!("{}", json!({ "certificates": all.iter().map(row).map(entry).collect::<Vec<_>>() }));
        return;
    }
    if !all.is_empty() {
        let rows = all.iter().map(|issued| row(issued).into()).collect();
        outln!("{}", print::table(&["KIND", "NAME", "EXPIRES", "DIRECTORY"], rows));
    }
    outln!("next: {next}");
}

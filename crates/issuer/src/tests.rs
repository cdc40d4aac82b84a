//! An issuer and its pods on loopback. A token is `ACCOUNT/POD` here.

#![allow(clippy::disallowed_methods, reason = "tests")]

use crate::{
    Issuer, IssuerError, Policy,
    messages::{self, Answer, Request},
    request,
};
use kula_net::{Net, OsNet};
use kula_tls::{Authority, Credentials, Enrolment, Identity, NodeTls, Standing, Subject, limits::LIFETIME, now};
use serde_json::{Value, json};
use std::{fs, path::Path};

fn policy() -> Policy {
    Policy {
        namespace: "prod".into(),
        statefulset: "db".into(),
        hosts: vec!["{pod}.db".into(), "db-clients".into()],
        clients: vec![("db-backup".into(), "operator".into())],
    }
}

fn user(namespace: &str, account: &str, pod: &str) -> Value {
    let extra = json!({ "authentication.kubernetes.io/pod-name": [pod] });
    json!({ "username": format!("system:serviceaccount:{namespace}:{account}"), "extra": extra })
}

/// Runs `test` with a folder, whose `ca` has the authority and whose `trusted` has its `ca.crt`, and the issuer's address.
async fn beside_an_issuer(name: &str, test: impl AsyncFnOnce(&Path, &str)) {
    let home = std::env::temp_dir().join(format!("kula-issuer-{name}-{}", std::process::id()));
    Authority::create(&home.join("ca"), now(), LIFETIME).unwrap();
    publish(&home);
    let issuer = Issuer {
        policy: policy(),
        authority: home.join("ca"),
        lifetime: LIFETIME,
        own_directory: home.join("own"),
        own_host: "127.0.0.1".into(),
    };
    let listener = OsNet.listen("127.0.0.1:0").await.unwrap();
    let address = listener.address().unwrap();
    let user_of = async |token: &str| {
        token.split_once('/').map(|(account, pod)| user("prod", account, pod)).ok_or("status 401".to_string())
    };
    tokio::select! {
        ended = issuer.serve(listener, user_of, drop) => panic!("{ended:?}"),
        () = test(&home, &address) => {}
    }
    fs::remove_dir_all(home).unwrap();
}

fn publish(home: &Path) {
    fs::create_dir_all(home.join("trusted")).unwrap();
    fs::copy(home.join("ca/ca.crt"), home.join("trusted/ca.crt")).unwrap();
}

#[test]
fn only_the_pods_of_the_set_and_the_named_accounts_get_a_certificate() {
    let hosts = vec!["db-12.db".into(), "db-clients".into()];
    assert_eq!(policy().subject_of(&user("prod", "db", "db-12")), Ok(Subject::Node { name: "db-12".into(), hosts }));
    assert_eq!(
        policy().subject_of(&user("prod", "db-backup", "db-0")),
        Ok(Subject::Client { name: "operator".into() })
    );
    let others = ["db", "db-", "db-01", "db-+1", "db-x", "db-backup-0", "other-0", "db--1"];
    let strangers = [
        user("test", "db", "db-0"),
        user("prod2", "db", "db-0"),
        user("prod", "default", "db-0"),
        json!({ "username": "system:serviceaccount:prod:db" }),
        json!({ "username": "system:serviceaccount:prod:db-backup" }),
        json!({ "username": "system:anonymous" }),
        Value::Null,
    ];
    for stranger in others.map(|pod| user("prod", "db", pod)).iter().chain(&strangers) {
        assert!(policy().subject_of(stranger).is_err(), "{stranger}");
    }
}

#[tokio::test]
async fn a_pod_gets_a_certificate_that_its_node_accepts_and_the_issuer_keeps_no_key() {
    beside_an_issuer("node", async |home, address| {
        let (trusted, own) = (home.join("trusted"), home.join("pod"));
        assert_eq!(Standing::of(&own, &trusted, now()), Standing::Unusable);
        assert_eq!(request(address, &trusted, "db/db-3", &own).await.unwrap(), "db-3");
        let identity = Identity { node: "db-3".into(), advertised: Some("db-3.db".into()), address: None };
        assert!(NodeTls::load(&own, identity, now()).unwrap().names_host("db-clients"));
        assert!(!home.join("ca/nodes").exists());
        let standings = [0, 1, 3, 5].map(|quarters| Standing::of(&own, &trusted, now() + LIFETIME * quarters / 4));
        assert_eq!(standings, [Standing::Current, Standing::Current, Standing::Due, Standing::Unusable]);

        assert_eq!(request(address, &trusted, "db-backup/job", &home.join("job")).await.unwrap(), "operator");
        assert!(Credentials::load(Some(&home.join("job")), None).unwrap().tls.unwrap().pem().chain_and_key.is_some());
    })
    .await;
}

#[tokio::test]
async fn a_refusal_leaves_the_files_and_the_token_goes_to_no_stranger() {
    beside_an_issuer("refusal", async |home, address| {
        let (trusted, own) = (home.join("trusted"), home.join("pod"));
        request(address, &trusted, "db/db-0", &own).await.unwrap();
        let key = fs::read(own.join("node.key")).unwrap();
        for token in ["", "default/db-0", "db/web-0", &"x".repeat(100_000)] {
            assert!(request(address, &trusted, token, &own).await.is_err());
        }
        Authority::create(&home.join("other"), now(), LIFETIME).unwrap();
        let outcome = request(address, &home.join("other"), "db/db-0", &own).await;
        assert!(matches!(outcome, Err(IssuerError::Unanswered { .. })), "{outcome:?}");
        assert_eq!(Standing::of(&own, &home.join("other"), now()), Standing::Unusable);
        assert_eq!(fs::read(own.join("node.key")).unwrap(), key);

        let socket = OsNet.connect(address).await.unwrap();
        let mut socket = Credentials::load(Some(&trusted), None).unwrap().secure(address, socket).await.unwrap();
        let garbled = Request { token: String::from("db/db-0").into(), signing_request: "no PEM".into() };
        messages::send(&mut socket, &garbled).await.unwrap();
        let answer: Answer = messages::receive(&mut socket).await.unwrap();
        assert!(matches!(&answer, Answer::Refused { why } if why.contains("signing request")), "{answer:?}");

        let authority = Authority::open(&home.join("ca"), now(), LIFETIME).unwrap();
        let subject = Subject::Node { name: "db-0".into(), hosts: Vec::new() };
        let for_another_key = authority.sign(&subject, &Enrolment::begin(&own).unwrap().request).unwrap();
        assert!(Enrolment::begin(&own).unwrap().finish(&for_another_key).is_err());
        assert_eq!(fs::read(own.join("node.key")).unwrap(), key);

        drop(authority);
        let (brief, enrolment) = (std::time::Duration::from_secs(600), Enrolment::begin(&own).unwrap());
        let signed =
            Authority::open(&home.join("ca"), now(), brief).unwrap().sign(&subject, &enrolment.request).unwrap();
        enrolment.finish(&signed).unwrap();
        assert_eq!(Standing::of(&own, &trusted, now()), Standing::Current, "backdating is no part of the lifetime");
    })
    .await;
}

#[tokio::test]
async fn a_new_authority_makes_every_certificate_due() {
    beside_an_issuer("rotation", async |home, address| {
        let (trusted, own) = (home.join("trusted"), home.join("pod"));
        let authority = || Authority::open(&home.join("ca"), now(), LIFETIME).unwrap();
        request(address, &trusted, "db/db-0", &own).await.unwrap();
        authority().begin_rotation().unwrap();
        publish(home);
        assert_eq!(Standing::of(&own, &trusted, now()), Standing::Due);
        request(address, &trusted, "db/db-0", &own).await.unwrap();
        assert_eq!(Standing::of(&own, &trusted, now()), Standing::Current);
        authority().finish_rotation().unwrap();
        publish(home);
        assert_eq!(Standing::of(&own, &trusted, now()), Standing::Due);
    })
    .await;
}

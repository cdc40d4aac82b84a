//! Azure and Google: their answers from a script, and the contract against their emulators. All servers are on loopback.

use super::{contract::fulfils_the_contract, emulator::Emulator, *};
use crate::{
    background::{Call, Pool, in_parallel},
    header,
    lock::{Holder, Lock, Waiter},
    store::Existing,
};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

const SECRET: &str = "canary";

fn location(url: &str, settings: &Value) -> Location {
    let field = if url.starts_with("az") { "azure" } else { "google" };
    serde_json::from_value(json!({ "url": url, field: settings, "timeout_ms": 60_000 })).unwrap()
}

fn open(url: &str, settings: &Value) -> Result<Store, BackupError> {
    Store::open(&location(url, settings), false, TaskControl::default())
}

/// A container that gives these statuses and codes in turn, and the methods that it was asked with.
fn azure_answers(script: &[(u16, &'static str)]) -> (Store, Call<String>) {
    let (listener, script) = (TcpListener::bind("127.0.0.1:0").unwrap(), script.to_vec());
    let endpoint = format!("http://{}/", listener.local_addr().unwrap());
    let methods = Pool::new(1).start(move || {
        let mut methods = Vec::new();
        for (status, code) in script {
            let mut client = listener.accept()?.0;
            let head =
                Vec::from_iter(BufReader::new(&client).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
            let (method, rest) = head[0].split_once(" /bucket").unwrap();
            assert!(rest.contains(SECRET));
            methods.push(method.to_owned());
            let name = if status == 200 { "x-ms-access-tier" } else { "x-ms-error-code" };
            let answer = format!("HTTP/1.1 {status} X\r\n{name}: {code}\r\netag: 1\r\nconnection: close\r\n\r\n{rest}");
            client.write_all(answer.as_bytes())?;
        }
        Ok(methods.join(" "))
    });
    let login = json!({ "signature": format!("?sv=1&sig={SECRET}\n") });
    (open("az://bucket/k", &json!({ "account": "test", "endpoint": endpoint, "login": login })).unwrap(), methods)
}

#[test]
fn each_answer_of_azure_has_its_kind_and_none_shows_the_signature() {
    for (status, code, expected) in [
        (404, "BlobNotFound", "Ok("),
        (404, "ContainerNotFound", "Err(NotFound"),
        (404, "", "Err(NotFound"),
        (409, "ContainerBeingDeleted", "Err(NotFound"),
        (409, "BlobArchived", "Err(Archived { object: \"x\""),
        (409, "BlobBeingRehydrated", "Err(Archived"),
        (409, "BlobImmutableDueToPolicy", "Err(Denied"),
        (403, "AuthenticationFailed", "Err(Denied"),
        (401, "InvalidAuthenticationInfo", "Err(Denied"),
    ] {
        let (store, methods) = azure_answers(&[(status, code); 3]);
        for answer in [store.get("x", 0..9).map(drop), store.size("x").map(drop), store.delete("x")] {
            let answer = format!("{answer:?}");
            assert!(answer.starts_with(expected) && !answer.contains(SECRET), "{code}: {answer}");
        }
        assert_eq!(methods.wait().unwrap(), "GET HEAD DELETE");
    }
    let (store, _server) = azure_answers(&[(503, "ServerBusy"), (200, "Archive")]);
    assert_eq!(store.size("x"), Err(BackupError::Archived { object: "x".into() }));
}

#[test]
fn a_put_deletes_a_blob_only_to_replace_one_in_the_archive_tier() {
    for (existing, script, expected) in [
        (Existing::Kept, &[(409, "BlobAlreadyExists")][..], "PUT"),
        (Existing::Kept, &[(409, "BlobArchived")], "PUT"),
        (Existing::Replaced, &[(409, "BlobArchived"), (202, ""), (201, "")], "PUT DELETE PUT"),
        (Existing::Replaced, &[(409, "BlobArchived"), (404, "BlobNotFound"), (201, "")], "PUT DELETE PUT"),
    ] {
        let (store, methods) = azure_answers(script);
        store.put("x", "".into(), existing).unwrap();
        assert_eq!(methods.wait().unwrap(), expected);
    }
}

/// Opening a bucket sends no request, so no case can reach a server even if it is accepted.
#[test]
fn bad_settings_are_refused_unquoted_and_no_order_chooses_where_an_identitys_token_goes() {
    let (at, key) = ("http://127.0.0.1:1", json!({ "key": "AAAA" }));
    let azure = |account: &str, at: &str, login: &Value| {
        ("az://b", json!({ "account": account, "endpoint": at, "login": login }))
    };
    let no_rsa = json!({ "key": { "client_email": "a", "private_key_id": "b", "private_key": SECRET } });
    for ((url, settings), expected) in [
        (("az://b", Value::Null), "no credentials"),
        (("gs://b", Value::Null), "no credentials"),
        (azure("canary.test/", at, &key), "AZURE_STORAGE_ACCOUNT"),
        (azure("test", "http://127.0.0.1:1/?sig=canary", &key), "is not a URL"),
        (azure("test", at, &json!({ "key": "" })), "AZURE_STORAGE_KEY"),
        (azure("test", at, &json!({ "key": "canary!" })), "AZURE_STORAGE_KEY"),
        (azure("test", at, &json!({ "signature": "" })), "SAS_TOKEN"),
        (azure("test", at, &json!({ "signature": "http://127.0.0.1/b?sv=1&sig=canary" })), "SAS_TOKEN"),
        (azure("test", at, &json!("identity")), "the same AZURE_STORAGE_SERVICE_ENDPOINT"),
        (("gs://b", json!({ "endpoint": at, "login": "identity" })), "the same GOOGLE_BASE_URL"),
        (("gs://b", json!({ "endpoint": at, "login": no_rsa })), "no RSA key"),
    ] {
        let error = open(url, &settings).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains(SECRET), "{settings}: {error}");
    }
}

#[test]
fn locations_keep_their_bytes() {
    for text in [
        r#"{"url":"file:///a","s3":null,"timeout_ms":1}"#,
        r#"{"url":"s3://b/a","s3":{"endpoint":null,"region":"r","access_key":"","secret_key":"","session_token":null},"timeout_ms":1}"#,
        r#"{"url":"az://b/a","s3":null,"azure":{"account":"c","endpoint":null,"login":{"key":"k"}},"timeout_ms":1}"#,
        r#"{"url":"az://b/a","s3":null,"azure":{"account":"c","endpoint":"e","login":{"signature":"s"}},"timeout_ms":1}"#,
        r#"{"url":"gs://b/a","s3":null,"google":{"endpoint":null,"login":"identity"},"timeout_ms":1}"#,
    ] {
        let location: Location = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&location).unwrap(), text);
    }
}

fn emulator(scheme: &str) -> Option<Emulator> {
    if level::Level::of_this_run().unwrap() == level::Level::All {
        return Some(Emulator::start(scheme));
    }
    let line = format!("SKIPPED: the contract of {scheme}://: it needs an emulator; deploy/test --all runs it\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    None
}

/// The contract, a missing bucket, and the names that several processes write at once or twice in a second.
fn serves_backups(url: &str, settings: &Value, many: usize) {
    fulfils_the_contract(&open(&format!("{url}/contract"), settings).unwrap(), many);
    let gone = open(&url.replace("bucket", "absent"), settings).unwrap();
    for answer in [
        gone.list("x").map(drop),
        gone.get("x", 0..9).map(drop),
        gone.put("x", "".into(), Existing::Kept),
        gone.delete("x"),
    ] {
        assert!(matches!(answer, Err(BackupError::NotFound { .. })), "{answer:?}");
    }

    let shared = location(&format!("{url}/shared"), settings);
    let create = move |_: u8| Repository::create(shared.clone(), b"passphrase", Arc::new(kula_clock::SystemEntropy));
    let rivals: Vec<_> = in_parallel(0..3, 3, create).collect::<Result<_, _>>().unwrap();
    let mend = |it: Repository| header::mend(&it.store.detached(Duration::from_secs(20)), &it.access.key);
    let nodes = Vec::from_iter(rivals.iter().cycle().take(40).cloned());
    in_parallel(nodes, 40, mend).collect::<Result<(), _>>().unwrap();

    let lock = Lock::take(&rivals[0], Holder::Backup).unwrap();
    let mut waiter = Waiter::new(&rivals[1].store, Holder::Backup);
    assert_eq!(waiter.is_locked(), Ok(true));
    drop(lock);
    assert_eq!(waiter.is_locked(), Ok(false));
}

#[test]
fn azurite_fulfils_the_contract_with_a_key_and_with_a_signature() {
    let Some(azurite) = emulator("az") else { return };
    let given = |name: &str| &azurite.variables[&format!("AZURE_STORAGE_{name}")];
    for (kind, name, many) in [("key", "KEY", 1_001), ("signature", "SAS_TOKEN", 3)] {
        let login = json!({ kind: given(name) });
        let settings = json!({ "account": given("ACCOUNT"), "endpoint": given("SERVICE_ENDPOINT"), "login": login });
        serves_backups(&format!("az://bucket/by={kind}"), &settings, many);
    }
}

#[test]
fn googles_emulator_fulfils_the_contract_at_one_write_a_second_to_a_name() {
    let Some(mut google) = emulator("gs") else { return };
    let key: Value = serde_json::from_str(&google.variables["GOOGLE_SERVICE_ACCOUNT_KEY"]).unwrap();
    let settings = json!({ "endpoint": google.variables["GOOGLE_BASE_URL"], "login": { "key": key } });
    serves_backups("gs://bucket/by=key", &settings, 1_001);
    assert!(google.ask("count throttled").as_u64() > Some(0));
}

//! A node with roles: every route with and without its permission, logins, limits, and browsers.

use crate::http::{
    client::{Client, HttpResponse},
    events::{self, Stream},
    stack::Node,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use kula_access::{Change, Password, Permission, RoleOptions};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, time::Duration};

/// A node with the superuser `root` and the role `ann`, which has no permission.
fn start() -> Node {
    let node = Node::with_roles();
    let access = node.access.clone().unwrap();
    let operator = access.log_in_by_certificate("operator").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    for role in ["root", "ann"] {
        let password = Some(Password::new(format!("secret:{role}").as_bytes()).ok());
        let options =
            RoleOptions { login: Some(true), superuser: Some(role == "root"), password, ..RoleOptions::default() };
        let change = Change::Create { role: role.parse().unwrap(), options };
        runtime
            .block_on(access.change(&operator, change, Ipv4Addr::LOCALHOST.into(), Duration::from_secs(60)))
            .unwrap();
    }
    node
}

fn basic(role: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{role}:{password}")))
}

fn ask(node: &Node, role: &str, method: &str, path: &str, body: &str) -> HttpResponse {
    let login = basic(role, &format!("secret:{role}"));
    Client::to(node.address).ask(method, path, &[("Authorization", &login)], body.as_bytes())
}

/// `verb` is `grant` or `revoke`.
fn set(node: &Node, verb: &str, permission: &str, on: &str) {
    let body = json!({ "permission": permission, "on": on }).to_string();
    let answer = ask(node, "root", "POST", &format!("/v1/roles/ann/{verb}"), &body);
    assert_eq!(answer.status, 204, "{}", answer.text());
}

/// Each operation of `/openapi.json` with its need, as `docs/reference/permissions.md` has it, and a body with which it gets that far.
fn expected(method: &str, template: &str) -> (&'static str, &'static str) {
    let table = |permission| (permission, "");
    match (method, template) {
        (_, "/healthz/live" | "/healthz/ready" | "/healthz/serving" | "/healthz/replica") => ("nothing", ""),
        ("GET", "/v1/ring" | "/v1/time" | "/openapi.json") => ("login", ""),
        ("GET", _) if template.starts_with("/v1/keyspaces") => ("login", ""),
        (_, "/kv/{keyspace}/{table}:batch") => {
            ("MODIFY on table shop.orders", r#"{"items":[{"op":"delete","key":"a"}]}"#)
        }
        ("GET" | "HEAD", _) if template.contains("{table}") => table("SELECT on table shop.orders"),
        (_, _) if template.ends_with("{key}") => table("MODIFY on table shop.orders"),
        ("POST", "/v1/keyspaces") => ("CREATE on all keyspaces", ""),
        ("PATCH", "/v1/keyspaces/{keyspace}") => ("ALTER on keyspace shop", ""),
        ("DELETE", "/v1/keyspaces/{keyspace}") => ("DROP on keyspace shop", ""),
        ("POST", "/v1/keyspaces/{keyspace}/tables") => ("CREATE on keyspace shop", ""),
        ("PATCH", "/v1/keyspaces/{keyspace}/tables/{table}") => table("ALTER on table shop.orders"),
        ("DELETE", "/v1/keyspaces/{keyspace}/tables/{table}") => table("DROP on table shop.orders"),
        ("GET", "/v1/roles") => ("DESCRIBE on all roles", ""),
        ("POST", "/v1/roles") => ("CREATE on all roles", ""),
        ("GET", "/v1/roles/{role}") => ("DESCRIBE on role staff", ""),
        ("PATCH", "/v1/roles/{role}") => ("ALTER on role staff", r#"{"login":false}"#),
        ("DELETE", "/v1/roles/{role}") => ("DROP on role staff", ""),
        (_, "/v1/roles/{role}/grant" | "/v1/roles/{role}/revoke") => {
            ("AUTHORIZE on everything", r#"{"permission":"AUTHORIZE","on":"everything"}"#)
        }
        ("POST", "/v1/cluster/config") => ("superuser", ""),
        _ if template.starts_with("/v1/backups/") => ("superuser", ""),
        ("GET" | "HEAD", _) => ("MONITOR on everything", ""),
        _ => ("OPERATE on everything", ""),
    }
}

// Promise: P21
#[test]
fn every_route_needs_its_permission_and_no_other_one_helps() {
    let node = start();
    let document = ask(&node, "ann", "GET", "/openapi.json", "").json();
    let mut tried = 0;
    for (template, methods) in document["paths"].as_object().unwrap() {
        let names = [("{keyspace}", "shop"), ("{table}", "orders"), ("{role}", "staff"), ("{actor}", "echo")];
        let path = names
            .iter()
            .fold(template.clone(), |path, (name, value)| path.replace(name, value))
            .replace(['{', '}'], "");
        for method in ["GET", "PUT", "POST", "PATCH", "DELETE"]
            .into_iter()
            .filter(|method| methods.get(method.to_lowercase()).is_some())
        {
            // An earlier operation may have dropped these.
            ask(&node, "root", "POST", "/v1/keyspaces", r#"{"name":"shop"}"#);
            ask(&node, "root", "POST", "/v1/keyspaces/shop/tables", r#"{"name":"orders"}"#);
            ask(&node, "root", "POST", "/v1/roles", r#"{"name":"staff"}"#);
            let (need, body) = expected(method, template);
            // This route needs a second permission, which the processes' test of the audit takes away.
            let second = (template == "/v1/cluster/audit").then_some(("DESCRIBE", "all roles"));
            second.inspect(|(permission, on)| set(&node, "grant", permission, on));
            try_operation(&node, method, &path, body, need);
            second.inspect(|(permission, on)| set(&node, "revoke", permission, on));
            tried += 1;
        }
    }
    assert!(tried > 40, "{tried}");
}

fn try_operation(node: &Node, method: &str, path: &str, body: &str, need: &str) {
    let stranger = Client::to(node.address).ask(method, path, &[], body.as_bytes());
    if need == "nothing" {
        return assert_eq!(stranger.status, 200, "{path}");
    }
    assert_eq!(stranger.problem(), "401 K0150", "{method} {path}");
    assert!(stranger.header("WWW-Authenticate").unwrap().starts_with("Basic "));
    if need == "superuser" {
        assert!(!ask(node, "ann", method, path, body).text().contains("kula grant"), "{path}");
        set(node, "grant", "ALL", "everything");
        let refused = ask(node, "ann", method, path, body);
        assert!(refused.status == 403 && refused.text().contains("superuser"), "{path}: {}", refused.text());
        assert!(!refused.text().contains("kula grant") && !stranger.text().contains("kula grant"), "{path}");
        set(node, "revoke", "ALL", "everything");
        return assert!(!matches!(ask(node, "root", method, path, body).status, 401 | 403), "{method} {path}");
    }
    let Some((permission, on)) = need.split_once(" on ") else {
        return assert_eq!(ask(node, "ann", method, path, body).status, 200, "{method} {path}");
    };
    assert!(stranger.json()["hint"].as_str().unwrap().contains(&format!("kula grant {need} to")), "{stranger:?}");
    let others: Vec<&str> =
        Permission::ALL.map(Permission::name).into_iter().filter(|other| *other != permission).collect();
    set(node, "grant", &others.join(","), "everything");
    let refused = ask(node, "ann", method, path, body);
    assert_eq!(refused.problem(), "403 K0152", "{method} {path}");
    let said = ["permission", "resource", "hint"].map(|key| refused.json()[key].clone());
    assert_eq!(said, [permission, on, &format!("kula grant {need} to ann")].map(Value::from), "{method} {path}");
    set(node, "revoke", "ALL", "everything");
    set(node, "grant", permission, on);
    let served = ask(node, "ann", method, path, body);
    assert!(!matches!(served.status, 401 | 403), "{method} {path}: {}", served.text());
    // A permission to drop has ended with its object.
    if permission != "DROP" {
        set(node, "revoke", permission, on);
    }
}

#[test]
fn streams_end_with_their_permission() {
    let node = start();
    set(&node, "grant", "MONITOR", "everything");
    let open = |path| Stream::open(&node, path, &[("Authorization", &basic("ann", "secret:ann"))]);
    let [mut log, tap] = ["/v1/events", "/v1/actors/echo/tap"].map(open);
    events::write(&node, 0..1);
    assert_eq!(log.data()["number"], 0);
    set(&node, "revoke", "MONITOR", "everything");
    events::write(&node, 1..2);
    assert!(log.ends() && tap.ends());
}

#[test]
fn a_batch_needs_the_permissions_of_all_its_items_and_a_route_with_keys_needs_select() {
    let node = start();
    let batch = r#"{"items":[{"op":"put","key":"a","value":"eA=="},{"op":"get","key":"a"}]}"#;
    set(&node, "grant", "MODIFY", "kv");
    assert_eq!(ask(&node, "ann", "POST", "/kv/kv/default:batch", batch).json()["permission"], "SELECT");
    assert_eq!(ask(&node, "root", "GET", "/kv/kv/default/a", "").status, 404, "no item was carried out");
    set(&node, "grant", "MONITOR", "everything");
    assert_eq!(ask(&node, "ann", "GET", "/v1/keys?a=b", "").json()["resource"], "all keyspaces");
    set(&node, "grant", "SELECT", "all keyspaces");
    assert_eq!(ask(&node, "ann", "GET", "/v1/keys?a=b", "").status, 200);
    assert_eq!(ask(&node, "ann", "POST", "/kv/kv/default:batch", batch).status, 200);
}

#[test]
fn a_creator_may_use_what_it_created_and_cannot_create_what_belongs_to_the_system() {
    let node = start();
    set(&node, "grant", "CREATE", "all keyspaces");
    assert_eq!(ask(&node, "ann", "POST", "/v1/keyspaces", r#"{"name":"systems"}"#).status, 201);
    assert_eq!(ask(&node, "ann", "POST", "/v1/keyspaces/systems/tables", r#"{"name":"t"}"#).status, 201);
    assert_eq!(ask(&node, "ann", "PUT", "/kv/systems/t/a", "x").status, 204);
    for (method, path, body) in [
        ("POST", "/v1/keyspaces", r#"{"name":"system_distributed"}"#),
        ("POST", "/v1/keyspaces/system_distributed/tables", r#"{"name":"batches"}"#),
        ("PATCH", "/v1/keyspaces/system_distributed/tables/batches", r#"{"compression":"none"}"#),
    ] {
        let answer = ask(&node, "root", method, path, body);
        assert!(answer.status == 400 && answer.text().contains("reserved"), "{}", answer.text());
    }
    let existing = r#"{"name":"default","kind":"causal"}"#;
    assert_eq!(ask(&node, "ann", "POST", "/v1/keyspaces/kv/tables", existing).status, 409);
    assert_eq!(ask(&node, "ann", "GET", "/kv/kv/default/a", "").status, 403);
}

#[test]
fn an_old_password_ends_at_once_and_no_answer_shows_a_password() {
    let node = start();
    let with = |login: &str| Client::to(node.address).ask("GET", "/v1/roles/ann", &[("Authorization", login)], b"");
    assert_eq!(with(&basic("ann", "secret:ann")).json()["has_password"], true);
    assert_eq!(ask(&node, "ann", "PATCH", "/v1/roles/ann", r#"{"password":"secret:new"}"#).status, 204);
    for (login, problem) in [
        (basic("ann", "secret:ann"), "401 K0151"),
        (basic("ann", ""), "401 K0151"),
        (basic("nobody", "secret:new"), "401 K0151"),
        (basic("operator", "secret:new"), "401 K0151"),
        ("Basic secret!".into(), "401 K0150"),
        ("Bearer secret".into(), "401 K0150"),
    ] {
        let refused = with(&login);
        assert_eq!(refused.problem(), problem, "{login}");
        assert!(!refused.text().contains("secret"), "{}", refused.text());
    }
    assert_eq!(with(&basic("ann", "secret:new")).status, 200);
    for body in
        [r#""secret""#, r#"{"name":"a","login":"secret"}"#, r#"{"secret":1}"#, r#"{"name":"a","limits":{"secret":1}}"#]
    {
        let refused = ask(&node, "root", "POST", "/v1/roles", body);
        assert!(refused.status == 400 && !refused.text().contains("secret"), "{}", refused.text());
    }
    assert_eq!(ask(&node, "root", "PATCH", "/v1/roles/ann", r#"{"login":false}"#).status, 204);
    assert_eq!(with(&basic("ann", "secret:new")).problem(), "401 K0151");
}

// Promise: P25
#[test]
fn a_role_past_its_limit_is_told_to_wait_and_others_are_served() {
    let node = start();
    set(&node, "grant", "ALL", "kv");
    assert_eq!(ask(&node, "root", "PUT", "/kv/kv/default/a", &"x".repeat(10_000)).status, 204);
    for (method, body) in [("GET", String::new()), ("PUT", "x".repeat(10_000))] {
        let limits = json!({ "limits": { "bytes_per_second": 10 + method.len() + body.len() / 1_000 } }).to_string();
        assert_eq!(ask(&node, "root", "PATCH", "/v1/roles/ann", &limits).status, 204);
        assert!(ask(&node, "ann", method, "/kv/kv/default/a", &body).status < 300);
        let refused = ask(&node, "ann", "GET", "/v1/time", "");
        assert_eq!((refused.problem().as_str(), refused.header("Retry-After")), ("429 K0350", Some("1")));
        assert_eq!(ask(&node, "root", "GET", "/v1/time", "").status, 200);
    }
}

// Promise: P25
#[test]
fn a_wrong_password_ends_its_connection_and_the_guesses_behind_it() {
    let node = start();
    let guess = format!("GET /v1/ring HTTP/1.1\r\nHost: n1\r\nAuthorization: {}\r\n\r\n", basic("ann", "wrong"));
    let mut client = Client::to(node.address);
    client.send(guess.repeat(3).as_bytes()).unwrap();
    assert_eq!(String::from_utf8_lossy(&client.drain()).matches("HTTP/1.1 401").count(), 1);
}

// Promise: P25
#[test]
fn a_known_client_is_served_while_wrong_passwords_wait_for_their_checks() {
    let node = start();
    assert_eq!(ask(&node, "ann", "GET", "/v1/ring", "").status, 200);
    let guess = |number: usize| {
        let (mut client, login) = (Client::to(node.address), basic("ann", &number.to_string()));
        client.send(format!("GET /v1/ring HTTP/1.1\r\nHost: n1\r\nAuthorization: {login}\r\n\r\n").as_bytes()).unwrap();
        client
    };
    let mut guesses: Vec<Client> = (0..crate::http::stack::CONNECTIONS_PER_CLIENT - 2).map(guess).collect();
    assert_eq!(ask(&node, "ann", "GET", "/v1/ring", "").status, 200);
    let answers: Vec<String> = guesses.iter_mut().map(|client| client.answer(true).unwrap().problem()).collect();
    assert!(answers.iter().all(|answer| answer.ends_with("K0151") || answer.ends_with("K0351")), "{answers:?}");
}

// Promise: P24
#[test]
fn connections_that_never_log_in_keep_no_role_out() {
    let node = start();
    let stranger = |_| {
        let mut client = Client::to(node.address);
        assert_eq!(client.ask("GET", "/healthz/live", &[], b"").status, 200);
        client
    };
    let mut strangers: Vec<Client> = (0..crate::http::stack::CONNECTIONS_PER_CLIENT).map(stranger).collect();
    let (mut root, login) = (Client::to(node.address), basic("root", "secret:root"));
    for _ in 0..2 {
        assert_eq!(root.ask("PUT", "/kv/kv/default/k", &[("Authorization", &login)], b"v").status, 204);
    }
    assert!(strangers.remove(0).drain().is_empty(), "the oldest made room");
    assert_eq!(
        root.ask("GET", "/healthz/live", &[], b"").header("Connection"),
        Some("close"),
        "its slot needs a login"
    );
}

#[test]
fn a_browser_that_remembers_a_password_serves_no_foreign_page() {
    let node = start();
    let login = basic("root", "secret:root");
    let browse = |method, header: (&str, &str)| {
        let headers = [("Authorization", login.as_str()), ("Content-Type", "text/html"), header];
        Client::to(node.address).ask(method, "/kv/kv/default/page", &headers, b"<script>")
    };
    assert_eq!(browse("PUT", ("Sec-Fetch-Site", "same-origin")).status, 204);
    for method in ["GET", "PUT", "DELETE"] {
        for header in [("Origin", "https://evil.example"), ("Origin", "null"), ("Sec-Fetch-Site", "same-site")] {
            assert_eq!(browse(method, header).problem(), "403 K0124");
        }
    }
    let page = browse("GET", ("Sec-Fetch-Site", "none"));
    let policies =
        ["Content-Security-Policy", "Cross-Origin-Resource-Policy", "X-Frame-Options"].map(|name| page.header(name));
    assert_eq!(policies, [Some("sandbox"), Some("same-origin"), Some("DENY")]);
}

#[test]
fn without_roles_their_routes_say_how_to_turn_them_on() {
    let node = Node::start();
    assert_eq!(ask(&node, "anybody", "POST", "/v1/roles", r#"{"name":"a"}"#).problem(), "501 K0550");
    assert_eq!(ask(&node, "anybody", "GET", "/v1/status", "").status, 200);
}

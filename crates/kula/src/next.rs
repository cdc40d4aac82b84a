//! The next step after a failure: the command that helps, ready to be typed.
//!
//! In such a line a command begins with `kula` and ends before `: `, `; ` or `, `. So `--at` and `--dir` of the failed command
//! can be added to it, and the tests parse every such command with this version's command line.

use crate::{
    cli::{AT, AT_WITH_TLS, Arguments, Command, DIRECTORY, Global, Keyed, TABLE},
    client::Failure,
    cluster::FILE,
    commands::{next_of_scenario, transfer},
};
use kula_tls::HandshakeError;
use serde_json::Value;
use std::{borrow::Cow, ops::Range, path::Path};

/// Commands that talk to a node.
const OF_A_NODE: &[&str] = &[
    "status",
    "top",
    "ring",
    "hints",
    "actors",
    "log",
    "keyspace",
    "table",
    "role",
    "grant",
    "revoke",
    "get",
    "put",
    "del",
    "history",
    "resolve",
    "cql",
    "import",
    "export",
    "migrate",
    "compact",
    "flush",
    "snapshot",
    "scrub",
    "repair",
    "plan",
    "upgrade",
    "ok-to-stop",
    "task",
    "autoscale",
    "queries",
];

/// Headers that a node's messages name, and the options that set them.
const OPTIONS: &[(&str, &str)] = &[
    ("Kula-Consistency", "--consistency"),
    ("Kula-Context", "--context"),
    ("Kula-TTL", "--ttl"),
    ("Kula-Deadline-Ms", "--timeout"),
    ("Content-Type", "--content-type"),
];

/// A command as the user gave it.
#[derive(Clone, Copy)]
pub struct Invocation<'a> {
    pub global: &'a Global,
    /// `None` for a failure that does not end the command, as under `--watch`.
    pub command: Option<&'a Command>,
    /// The command's words: `keyspace create`.
    pub name: &'a str,
}

impl<'a> Invocation<'a> {
    pub fn of(arguments: &'a Arguments, name: &'a str) -> Self {
        Invocation { global: &arguments.global, command: Some(&arguments.command), name }
    }

    fn keyed(&self) -> Option<&'a Keyed> {
        match self.command? {
            Command::Get(get) => Some(&get.keyed),
            Command::Put(put) => Some(&put.keyed),
            Command::Del(del) => Some(&del.keyed),
            Command::History(history) => Some(&history.keyed),
            Command::Resolve(resolve) => Some(&resolve.keyed),
            _ => None,
        }
    }

    fn is_conditional(&self) -> bool {
        match self.command {
            Some(Command::Put(put)) => put.if_absent || put.if_seen.is_some(),
            Some(Command::Del(del)) => del.if_seen.is_some(),
            _ => false,
        }
    }

    /// The options with which the next command reaches the same node as the same role; None if it needs none.
    fn at(&self) -> Option<String> {
        let Global { at, certs, user, .. } = self.global;
        let default = if self.global.certs_of_client().is_some() { AT_WITH_TLS } else { AT };
        let is_found = at == default || std::env::var_os("KULA_AT").is_some_and(|known| known == at.as_str());
        let at = (!is_found).then(|| format!("--at {at}"));
        let certs = certs.as_ref().map(|certs| format!("--certs {}", word(&certs.to_string_lossy())));
        let user = user.as_ref().map(|user| format!("--user {}", word(user)));
        [at, certs, user].into_iter().flatten().reduce(|all, option| format!("{all} {option}"))
    }

    /// The cluster's directory, unless the next command has the same default.
    fn directory(&self) -> Option<&'a Path> {
        match self.command? {
            Command::Cluster(cluster) => Some(cluster.dir.as_path()).filter(|dir| *dir != Path::new(DIRECTORY)),
            _ => None,
        }
    }

    /// A node's message with the names of headers replaced by options.
    pub fn in_options(&self, text: &str) -> String {
        let options = if self.keyed().is_some() { OPTIONS } else { &[] };
        let text = if self.is_conditional() { text.replace("Kula-Context", "--if") } else { text.to_string() };
        options.iter().fold(text, |text, (header, option)| text.replace(header, option))
    }
}

/// The next step, if there is one.
pub fn after(failure: &Failure, asked: &Invocation<'_>) -> Option<String> {
    let next = match failure {
        Failure::Problem(problem) if let Some(next) = for_the_operator(problem) => return Some(next),
        Failure::Problem(problem) => of_problem(problem, asked),
        Failure::Unreachable { at, .. } if ![AT, AT_WITH_TLS].contains(&at.as_str()) => {
            "kula node: must run on the host of --at, whose port is that of HTTP (7080 by default)".into()
        }
        Failure::Unreachable { .. } if is_there(DIRECTORY) => {
            "kula cluster up: starts the nodes that are not running; or --at names another node".into()
        }
        Failure::Unreachable { .. } => {
            "kula node: starts one on this machine; kula cluster up 3: three of them; or --at names another".into()
        }
        Failure::Strange { .. } => "say where a node listens, as in --at http://127.0.0.1:7080".into(),
        Failure::Handshake { at, why: HandshakeError::Plain } => {
            format!("the same command with --at {}", at.replacen("https://", "http://", 1))
        }
        Failure::Handshake { .. } => {
            "check that --certs names the present files of this cluster, and --at a host in the node's certificate"
                .into()
        }
        Failure::Certificate(error) => error.next(),
        Failure::Usage(_) => format!("kula {} --help", asked.name),
        Failure::Cluster(error) => error.next(),
        Failure::Cql(failure) => failure.next?.into(),
        Failure::Transfer(error) => transfer::next(error),
        Failure::UnknownFormat { .. } => "say it: --format jsonl, json, csv, cqlsh or deb822".into(),
        Failure::Recording(error) => error.next().into(),
        Failure::Scenario(error) => next_of_scenario(error),
        Failure::Output(_) => "look at what it goes to: df -h".into(),
        Failure::Local(_) => return None,
    };
    Some(typed(&next, asked)).filter(|next| !next.is_empty())
}

/// The step after a refusal by roles. It is given without the refused client's credentials, with which it would fail too.
fn for_the_operator(problem: &Value) -> Option<String> {
    let hint = problem["hint"].as_str().filter(|_| matches!(problem["status"].as_u64(), Some(401 | 403)))?;
    (hint.contains("kula grant ") || hint.contains("kula role ")).then(|| format!("{hint}; ask the operator to run it"))
}

fn of_problem(problem: &Value, asked: &Invocation<'_>) -> String {
    // These commands read before they write, so the node does not know that a new table would help.
    if matches!(asked.command, Some(Command::Put(_) | Command::Import(_)))
        && let Some(creation) = creation(problem)
    {
        return creation;
    }
    let hint = asked.in_options(problem["hint"].as_str().unwrap_or_default());
    let Some(keyed) = asked.keyed() else { return hint };
    let get = on_key("get", &[&keyed.key], &keyed.table, &[]);
    match problem["code"].as_str() {
        Some("K0128") if hint.starts_with("use /crdt/") => {
            format!("kula update --help: how a value of {} is changed", keyed.table)
        }
        Some("K0104") if problem["hint"].to_string().contains("If-Match") => {
            "the same command with -c quorum, or a put with --if or --if-absent".into()
        }
        Some("K0104") => "the same command with -c quorum, or with another of these levels".into(),
        Some("K0106" | "K0107" | "K0108" | "K0109") => format!("{get}: its answer ends with the context to use"),
        Some("K0302" | "K0308") if matches!(asked.command, Some(Command::Get(_) | Command::History(_))) => {
            "kula status: which nodes are slow; then the same command again".into()
        }
        Some("K0302" | "K0308") if asked.is_conditional() => {
            let level = if keyed.consistency == "local_serial" { "local_serial" } else { "serial" };
            format!(
                "{}: settles the write, and shows what stands there",
                on_key("get", &[&keyed.key], &keyed.table, &["-c", level])
            )
        }
        Some("K0302" | "K0308") => format!("{get}: what stands there now; then the command again, if it must be"),
        Some("K0304") => format!("{get}: all of them, and the command that merges them"),
        _ => hint,
    }
}

/// The command that creates the keyspace or table that does not exist.
fn creation(problem: &Value) -> Option<String> {
    let keyspace = problem["keyspace"].as_str()?;
    match problem["code"].as_str()? {
        "K0401" => Some(command(&["keyspace", "create", keyspace])),
        "K0402" => Some(command(&["table", "create", &format!("{keyspace}.{}", problem["table"].as_str()?)])),
        _ => None,
    }
}

#[allow(clippy::disallowed_methods, reason = "a development cluster's own file, not the database's")]
fn is_there(directory: &str) -> bool {
    std::fs::metadata(Path::new(directory).join(FILE)).is_ok()
}

/// A word as a shell takes it.
pub fn word(word: &str) -> Cow<'_, str> {
    // No word of a command line holds the one character that cannot be quoted.
    shlex::try_quote(word).unwrap_or(Cow::Borrowed(word))
}

/// `kula` and these words as a shell takes them.
pub fn command(words: &[&str]) -> String {
    std::iter::once(&"kula").chain(words).map(|one| word(one)).collect::<Vec<_>>().join(" ")
}

/// A command on a key: the key and what follows it, in this table, with these options.
pub fn on_key(verb: &str, key: &[&str], table: &str, options: &[&str]) -> String {
    let table: &[&str] = if table == TABLE { &[] } else { &["-t", table] };
    // A key may look like an option.
    if key.iter().any(|word| word.starts_with('-')) {
        return command(&[&[verb], table, options, &["--"], key].concat());
    }
    command(&[&[verb], key, table, options].concat())
}

/// The ranges of a text that are commands.
pub fn commands(text: &str) -> Vec<Range<usize>> {
    let begins = |at: &usize| *at == 0 || text[..*at].ends_with([' ', '(', '`', '\n']);
    let command = |start: usize| {
        let rest = &text[start..];
        let end = [": ", "; ", ", ", ")", "`", "\n", " > ", " | "].iter().filter_map(|end| rest.find(end)).min();
        start..start + end.unwrap_or(rest.len())
    };
    text.match_indices("kula ").map(|(at, _)| at).filter(begins).map(command).collect()
}

/// Adds the node and the directory of the failed command to the commands of `next`.
pub fn typed(next: &str, asked: &Invocation<'_>) -> String {
    let mut typed = next.to_string();
    for found in commands(next).into_iter().rev() {
        let word = next[found.start..found.end].split(' ').nth(1).unwrap_or_default();
        let more = match (asked.at(), asked.directory()) {
            (Some(at), _) if OF_A_NODE.contains(&word) => format!("kula {at}"),
            (_, Some(directory)) if word == "cluster" => command(&["cluster", "--dir", &directory.to_string_lossy()]),
            _ => continue,
        };
        let before = if word == "cluster" { "kula cluster" } else { "kula" };
        typed.replace_range(found.start..found.start + before.len(), &more);
    }
    typed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ClusterError;
    use clap::Parser;
    use kula_operator::codes;
    use kula_records::{Format, ReadError, TransferError, Unrepresentable};
    use serde_json::json;
    use std::{io, time::Duration};

    /// The commands of a text that this version does not take, and why.
    fn unknown(text: &str, whose: &str) -> Vec<String> {
        let refusal = |command: &str| match Arguments::try_parse_from(shlex::split(command).unwrap_or_default()) {
            // Help is what was asked for.
            Err(error) if error.use_stderr() => Some(format!("{whose}: `{command}`: {error}")),
            Ok(_) | Err(_) => None,
        };
        commands(text).into_iter().filter_map(|found| refusal(&text[found])).collect()
    }

    fn advice_for(line: &str, failure: &Failure) -> String {
        let arguments = Arguments::try_parse_from(shlex::split(line).unwrap()).unwrap();
        let next = after(failure, &Invocation::of(&arguments, "get")).unwrap_or_default();
        assert_eq!(unknown(&next, line), [""; 0]);
        format!("$ {line}\n  {failure}\n  next: {next}")
    }

    #[test]
    fn the_next_command_has_the_credentials_of_the_failed_one() {
        let arguments =
            Arguments::try_parse_from("kula --at https://h:1 --certs c --user ann get k".split(' ')).unwrap();
        let asked = Invocation::of(&arguments, "get");
        assert_eq!(typed("kula status", &asked), "kula --at https://h:1 --certs c --user ann status");
    }

    #[test]
    fn a_refused_client_is_not_told_to_grant_itself_the_permission() {
        let refusal = json!({ "status": 403, "code": "K0152", "hint": "kula grant MONITOR on everything to ann" });
        let advice = advice_for("kula --certs clients/ann status", &Failure::Problem(refusal));
        assert!(
            advice.ends_with("next: kula grant MONITOR on everything to ann; ask the operator to run it"),
            "{advice}"
        );
    }

    #[test]
    fn every_command_in_the_catalogue_is_one_that_this_version_takes() {
        let (mut named, mut refused) = (0, Vec::new());
        for code in codes::ALL {
            // A command in a line of its own, or between backticks, perhaps over the end of a line.
            let (_, next) = code.page.split_once("\n## What to do next\n").unwrap();
            let blocks = next.split("```").enumerate();
            for (_, text) in blocks.filter(|(place, _)| place % 2 == 0) {
                for span in text.split('`').skip(1).step_by(2).filter(|span| span.starts_with("kula ")) {
                    refused.extend(unknown(&span.replace('\n', " "), code.code));
                    named += 1;
                }
            }
        }
        assert!(named > 30 && refused.is_empty(), "{named}: {}", refused.join("\n"));
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test reads what another crate's tests hold to")]
    fn every_command_that_a_node_names_is_one_that_this_version_takes() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../http/src/snapshots");
        let (mut named, mut refused) = (0, Vec::new());
        for file in std::fs::read_dir(folder).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            for hint in text.lines().filter_map(|line| line.trim().strip_prefix("\"hint\": ")) {
                let hint: String = serde_json::from_str(hint.trim_end_matches(',')).unwrap();
                named += commands(&hint).len();
                refused.extend(unknown(&hint, "a node"));
            }
        }
        assert!(named > 10 && refused.is_empty(), "{named}: {}", refused.join("\n"));
    }

    #[test]
    fn the_next_command_is_for_the_key_the_node_and_the_directory_that_were_asked_for() {
        let problem = |code: &str, applied: &str, hint: &str| {
            let title = codes::find(code).unwrap().title;
            Failure::Problem(json!({ "code": code, "title": title, "applied": applied, "hint": hint }))
        };
        let orders = || "kula keyspace create shop";
        let no_table = || {
            let (title, hint) = ("No such table", "kula table list: what exists");
            let problem =
                json!({ "code": "K0402", "title": title, "keyspace": "shop", "table": "carts", "hint": hint });
            Failure::Problem(problem)
        };
        let cluster = |error: ClusterError| Failure::from(error);
        let told = [
            advice_for("kula table create shop.orders", &problem("K0401", "no", orders())),
            advice_for("kula --at http://10.0.0.7:7080 table create shop.orders", &problem("K0401", "no", orders())),
            advice_for("kula put 'my cart' x -t shop.carts --context y", &problem("K0106", "no", "")),
            advice_for("kula put -- -k x", &problem("K0302", "unknown", "repeat it")),
            advice_for("kula get k", &problem("K0302", "no", "repeat it")),
            advice_for("kula put k x --ttl 1s", &problem("K0105", "no", "correct Kula-TTL, or leave it out")),
            advice_for("kula get k -c most", &problem("K0104", "no", "")),
            advice_for("kula cluster --dir '/my c' list", &cluster(ClusterError::NotRunning { node: "n2".into() })),
            advice_for("kula put k x -t shop.carts", &no_table()),
            advice_for("kula get k -t shop.carts", &no_table()),
            advice_for("kula get k", &Failure::Unreachable { at: AT.into(), why: "refused".into() }),
            advice_for("kula get k -t nodot", &Failure::Usage("a table is named KEYSPACE.TABLE".into())),
        ];
        insta::assert_snapshot!(told.join("\n\n"));
    }

    #[test]
    fn every_failure_of_an_import_and_of_a_cluster_names_commands_that_exist() {
        let no_key = |what: &str| ReadError::NoKey { line: 3, what: what.into(), field: "order id".into() };
        let problem =
            json!({ "status": 400, "code": "K0103", "title": "t", "hint": "kula status: which nodes are down" });
        let transfers = [
            TransferError::Record { file: "f".into(), error: no_key("no key"), skipped: 0 },
            TransferError::Record { file: "f".into(), error: ReadError::EmptyKey { line: 4 }, skipped: 0 },
            TransferError::Refused { file: "f".into(), line: 1, problem: serde_json::from_value(problem).unwrap() },
            TransferError::Interrupted { records: 1, can_resume: true },
            TransferError::GaveUp { records: 1, waited: Duration::ZERO, why: "w".into(), can_resume: true },
            TransferError::Differs { node: "n1".into(), keys: 1, missing: 1, different: 0 },
            TransferError::Unread { nodes: vec!["n1".into()], why: "w".into() },
            TransferError::Unrepresentable {
                key: "k".into(),
                table: "shop.notes".into(),
                format: Format::Csv,
                unfit: Unrepresentable::NotAnObject,
            },
            TransferError::Siblings { key: "my cart".into(), table: "kv.default".into() },
        ];
        let clusters = [
            ClusterError::NoCluster { directory: "d".into() },
            ClusterError::NewDirectory { node: "n2".into() },
            ClusterError::NotResized { nodes: 5, why: "data is being moved".into() },
            ClusterError::Size { asked: 0, most: 64 },
            ClusterError::Reserved { key: "node.name".into(), why: "w" },
            ClusterError::NotAPair("x".into()),
            ClusterError::NoSuchNode { name: "n9".into(), nodes: 3 },
            ClusterError::Ended { node: "n2".into(), last: None },
            ClusterError::NotReady { waited: Duration::ZERO, missing: vec![], last: None },
            ClusterError::Paused { node: "n2".into() },
            ClusterError::StillRunning { nodes: vec!["n1".into(), "n2".into()], waited: Duration::ZERO },
            ClusterError::Signal { node: "n2".into(), source: io::ErrorKind::PermissionDenied.into() },
        ];
        let unknown_format = [Failure::UnknownFormat { file: "f".into() }].into_iter();
        let transfers = unknown_format.chain(transfers.into_iter().map(Failure::from));
        let transfers = transfers.map(|failure| advice_for("kula import f.csv", &failure));
        let clusters = clusters.into_iter().map(|error| advice_for("kula cluster list", &error.into()));
        let told: Vec<String> = transfers.chain(clusters).collect();
        insta::assert_snapshot!(told.join("\n"));
    }
}

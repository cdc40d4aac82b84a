//! `kula node`: the layers of configuration, then the node itself.

use crate::{
    cli::{self, Global, Launched},
    client::Failure,
    exit::Verdict,
    input,
};
use kula_node::{
    StartError, StartOptions,
    config::{Layers, quoting},
};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::path::Path;

pub fn run(node: &cli::Node, global: &Global) -> Result<Verdict, Failure> {
    match node.launched {
        // Refused only to a process that leads a group already, which then is its own.
        Some(Launched::Background) => drop(rustix::process::setsid()),
        Some(Launched::WithParent) if !tie_to_launcher() => return Ok(Verdict::Error),
        Some(Launched::WithParent) | None => {}
    }
    let options = StartOptions {
        insecure: node.insecure,
        accept_loss: node.accept_loss,
        build: kula_operator::Build::of_commit(crate::version::COMMIT),
        ..StartOptions::default()
    };
    let ended =
        layers(node.config.as_deref(), flags(node, global)?).and_then(|layers| kula_node::run(&layers, &options));
    Ok(match ended {
        Ok(()) => Verdict::Ok,
        Err(error) => refused(&error),
    })
}

/// Has this process killed when its launcher ends. False if the launcher has ended already.
fn tie_to_launcher() -> bool {
    set_parent_process_death_signal(Some(Signal::KILL)).ok();
    let Ok(launcher) = std::env::var(crate::cluster::LAUNCHER_PID) else { return true };
    // Ctrl-C goes to the launcher's process group, and the launcher may still need its nodes then.
    rustix::process::setpgid(None, None).ok();
    launcher.parse() == Ok(std::os::unix::process::parent_id())
}

/// A start that was refused, or a node that had to stop: what, why, what next.
pub fn refused(error: &StartError) -> Verdict {
    refused_with(error, &error.next())
}

pub fn refused_with(error: &StartError, next: &str) -> Verdict {
    let code = error.code();
    errln!("error {code}: {error}");
    errln!("  why: {}", error.page().why());
    errln!("  next: {next}");
    errln!("  more: kula explain {code}");
    if error.is_usage() { Verdict::Usage } else { Verdict::Error }
}

/// File and environment, with `flags` above them.
pub fn layers(file: Option<&Path>, flags: Vec<(String, String)>) -> Result<Layers, StartError> {
    let file = match file {
        None => None,
        Some(path) => {
            let text = input::open(path).and_then(|file| input::text(file, input::CONFIG_BYTES_MAX));
            let name = path.display().to_string();
            Some((name.clone(), text.map_err(|error| StartError::ConfigFile { name, why: error.to_string() })?))
        }
    };
    // The name of a configuration key is always UTF-8.
    let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let environment = named.filter(|(name, _)| name.starts_with("KULA_")).collect();
    Ok(Layers { file, environment, flags })
}

pub fn flags(node: &cli::Node, global: &Global) -> Result<Vec<(String, String)>, Failure> {
    let weight = node.weight.map(|weight| weight.to_string());
    let (data, certs) = (text_of("--data", node.data.as_deref())?, text_of("--certs", global.certs.as_deref())?);
    let expect = node.expect.map(|expect| expect.to_string());
    let seeds = (!node.seeds.is_empty()).then(|| node.seeds.join(","));
    let named = [
        ("node.name", &node.name),
        ("node.data", &data),
        ("node.dc", &node.dc),
        ("node.rack", &node.rack),
        ("node.weight", &weight),
        ("listen.address", &node.address),
        ("join.seeds", &seeds),
        ("join.expect", &expect),
        ("tls.certs", &certs),
    ];
    let mut flags: Vec<_> =
        named.into_iter().filter_map(|(key, value)| Some((key.to_string(), value.clone()?))).collect();
    for pair in &node.set {
        flags.push(key_and_value(pair)?);
    }
    Ok(flags)
}

/// The two parts of an argument of `--set`.
pub fn key_and_value(text: &str) -> Result<(String, String), Failure> {
    let split = text.split_once('=').map(|(key, value)| (key.trim().to_string(), value.trim().to_string()));
    split.ok_or_else(|| Failure::Usage(format!("--set takes SECTION.KEY=VALUE, not {:?}", quoting::name(text))))
}

/// A path as the value of a key. A path that is no UTF-8 cannot be written in the configuration without a change.
pub fn text_of(option: &str, path: Option<&Path>) -> Result<Option<String>, Failure> {
    let refused = |path: &Path| Failure::Usage(format!("{option} takes a path in UTF-8, not {path:?}"));
    path.map(|path| path.to_str().map(str::to_owned).ok_or_else(|| refused(path))).transpose()
}

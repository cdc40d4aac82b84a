//! `kula`: the one binary. A thin front: it parses, asks a node over HTTP (or is the node), and prints.

#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "these panic when their reader has enough: outln!, errln!"
)]

#[macro_use]
mod streams;

mod allocator;
mod cli;
mod client;
mod cluster;
mod commands;
mod credentials;
mod exit;
mod input;
mod next;
mod print;
mod proxy;
#[cfg(test)]
mod reference;
mod signals;
mod sse;
mod version;

use clap::{
    ArgMatches, CommandFactory, FromArgMatches,
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};
use client::Failure;
use next::Invocation;
use std::process::ExitCode;

fn main() -> ExitCode {
    kula_node::watch_memory(allocator::return_memory_at_once);
    kula_node::collect_freed_with(allocator::collect_freed);
    let parsed = command().try_get_matches().and_then(|matches| {
        let name = name_of(&matches);
        let mut arguments = cli::Arguments::from_arg_matches(&matches)?;
        if matches.value_source("at") == Some(ValueSource::DefaultValue) && arguments.global.certs_of_client().is_some()
        {
            arguments.global.at = cli::AT_WITH_TLS.into();
        }
        if let cli::Command::Config(cli::Config::Show { has_at, .. }) = &mut arguments.command {
            *has_at = matches.value_source("at") == Some(ValueSource::CommandLine);
        }
        Ok((arguments, name))
    });
    let (arguments, name) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return refused(&without_secret(error)),
    };
    let ended = commands::run(&arguments).and_then(|verdict| match streams::lost() {
        None => Ok(verdict),
        Some(error) => Err(Failure::Output(error.to_string())),
    });
    match ended {
        Ok(verdict) => verdict.into(),
        Err(failure) => {
            print::failure(&failure, &Invocation::of(&arguments, &name));
            failure.verdict().into()
        }
    }
}

/// The name of the subcommand without its arguments: `keyspace create`.
fn name_of(matches: &ArgMatches) -> String {
    let below = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    below.map(|(word, _)| word).collect::<Vec<_>>().join(" ")
}

/// A stray word on a line that names a password or a key may be that secret, or an argument of the key's command.
fn without_secret(mut error: clap::Error) -> clap::Error {
    let names = ["--password", "encryption.", "--encryption-key", "--previous-key"];
    let names_secret = std::env::args_os().any(|word| names.iter().any(|name| word.to_string_lossy().contains(name)));
    let place = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::TooManyValues | ErrorKind::ValueValidation => ContextKind::InvalidValue,
        _ => return error,
    };
    if names_secret && error.get(place).is_some_and(|word| !word.to_string().starts_with("--")) {
        error.insert(place, ContextValue::String(kula_node::config::quoting::WITHHELD.into()));
    }
    error
}

/// Prints clap's error or help.
fn refused(error: &clap::Error) -> ExitCode {
    // Printing fails only if the output is closed.
    error.print().ok();
    if error.use_stderr() { exit::Verdict::Usage.into() } else { exit::Verdict::Ok.into() }
}

/// The command line as clap knows it, for completions.
fn command() -> clap::Command {
    cli::groups::grouped(cli::Arguments::command())
}

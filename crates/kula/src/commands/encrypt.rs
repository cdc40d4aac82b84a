//! `kula encrypt`: the node's settings, then `kula_node::encryption::convert`, and its progress in words.

use super::node;
use crate::{
    cli::{Encrypt, Global, Output},
    client::Failure,
    exit::Verdict,
    print,
};
use kula_node::{
    StartError,
    config::load,
    encryption::convert::{Outcome, Progress, Request, convert},
};
use serde_json::json;
use std::path::Path;

/// Bytes between two lines of progress.
const TOLD_EVERY_BYTES: u64 = 4 << 30;
const FREED_BLOCKS: &str =
    "the freed blocks of the old volume stay readable: discard or overwrite them, or destroy the volume";

pub fn run(encrypt: &Encrypt, global: &Global) -> Result<Verdict, Failure> {
    let named = [
        ("node.data", node::text_of("--data", encrypt.data.as_deref())?),
        ("tls.certs", node::text_of("--certs", global.certs.as_deref())?),
        ("encryption.key", encrypt.encryption_key.as_ref().map(|key| key.expose().clone())),
        ("encryption.previous_key", encrypt.previous_key.as_ref().map(|key| key.expose().clone())),
    ];
    let flags = named.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
    Ok(encrypt_with(encrypt, flags, global).map_or_else(|error| node::refused(&error), |()| Verdict::Ok))
}

fn encrypt_with(encrypt: &Encrypt, flags: Vec<(String, String)>, global: &Global) -> Result<(), StartError> {
    let config = load(&node::layers(encrypt.config.as_deref(), flags)?)?.config;
    let request = Request {
        to: encrypt.to.as_deref(),
        wants_new_key: encrypt.new_key,
        allows_new: encrypt.allow_new,
        config_file: encrypt.config.as_deref(),
    };
    let mut told = None;
    let outcome = convert(&config, request, &mut |progress| {
        let (verb, bytes, total_bytes) = match progress {
            Progress::Copying { bytes, total_bytes } => ("copying", bytes, total_bytes),
            Progress::Verifying { bytes, total_bytes } => ("verifying", bytes, total_bytes),
            Progress::Replacing => return errln!("the copy is right, and replaces the old files"),
        };
        let step = bytes / TOLD_EVERY_BYTES;
        if told.replace((verb, step)) != Some((verb, step)) {
            let done = if step == 0 { String::new() } else { format!(": {} done", print::bytes(bytes)) };
            errln!("{verb} {}{done}", print::bytes(total_bytes));
        }
    })?;
    report(&outcome, &config.node.data, request.to, global);
    Ok(())
}

fn report(outcome: &Outcome, old: &Path, to: Option<&Path>, global: &Global) {
    let (data, old) = (to.unwrap_or(old).display().to_string(), old.display());
    let (state, master, left) = match outcome {
        Outcome::New => ("new", None, &[][..]),
        Outcome::Unchanged { master } => ("unchanged", Some(master.to_string()), &[][..]),
        Outcome::Encrypted { master, left } => ("encrypted", Some(master.to_string()), &left[..]),
    };
    if global.output == Output::Json {
        outln!("{}", json!({ "state": state, "data": data, "master_key": master, "left": left }));
    } else {
        outln!(
            "{}",
            match outcome {
                Outcome::New => format!("no node has run in {old}, so there is nothing to encrypt"),
                Outcome::Unchanged { master } => {
                    format!(
                        "{data} is encrypted with master key {master} already, so nothing was copied; --new-key gives it a new directory key"
                    )
                }
                Outcome::Encrypted { master, .. } => {
                    format!(
                        "{data} is encrypted with master key {master}; start the node there, with that key in encryption.key"
                    )
                }
            }
        );
    }
    if !left.is_empty() {
        errln!("note: not the node's data, and left as it is in {old}: {}", left.join(", "));
    }
    // An earlier run may have been killed just before this note.
    if *outcome != Outcome::New {
        errln!("note: {FREED_BLOCKS}");
    }
}

//! `kula doctor`: prints what `kula_node::doctor` finds, or collects a bundle.

mod allowed;
mod bundle;
mod fetch;

use super::{node, views::WATCH_EVERY};
use crate::{
    cli::{Doctor, Global, Output},
    client::Failure,
    exit::Verdict,
    print, streams,
};
use anyhow::Context;
use kula_node::{
    StartOptions,
    doctor::{Finding, Report, Severity, examine},
};
use serde_json::json;

pub fn run(Doctor { bundle, node, watch }: &Doctor, global: &Global) -> Result<Verdict, Failure> {
    if let Some(file) = bundle {
        return bundle::run(file, watch.json || global.output == Output::Json, global);
    }
    let options = StartOptions { insecure: node.insecure, accept_loss: node.accept_loss, ..StartOptions::default() };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the checks")?;
    loop {
        let report =
            runtime.block_on(examine(node::layers(node.config.as_deref(), node::flags(node, global)?), &options));
        if watch.json || global.output == Output::Json {
            outln!("{}", json!(report));
        } else {
            outln!("{}", page(&report, print::colour_of_stdout(global)));
        }
        if !watch.watch || !streams::is_read() {
            return Ok(match report.findings.iter().map(|finding| finding.severity).max() {
                None => Verdict::Ok,
                Some(Severity::Warning) => Verdict::Degraded,
                Some(Severity::Error) => Verdict::Error,
            });
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn page(report: &Report, colour: bool) -> String {
    let passed = report.passed.iter().map(|note| (note, print::painted("ok     ", "32", colour)));
    let mut notes: Vec<_> = passed.chain(report.skipped.iter().map(|note| (note, "skipped".into()))).collect();
    notes.sort_by_key(|(note, _)| note.check);
    let notes =
        notes.iter().map(|(note, word)| format!("{word}  {:13}  {}", <&str>::from(note.check), printable(&note.what)));
    let findings = report.findings.iter().map(|finding| paragraph(finding, colour));
    let total = match report.findings.len() {
        0 => "\nno findings".into(),
        1 => "\n1 finding".into(),
        count => format!("\n{count} findings"),
    };
    notes.chain(findings).chain([total]).collect::<Vec<_>>().join("\n")
}

fn paragraph(Finding { severity, code, what, why, next, .. }: &Finding, colour: bool) -> String {
    let title = match severity {
        Severity::Warning => print::painted(&format!("warning {code}"), "33", colour),
        Severity::Error => print::painted(&format!("error {code}"), "31", colour),
    };
    format!("\n{title}: {}\n  why: {why}\n  next: {}\n  more: kula explain {code}", printable(what), printable(next))
}

/// Texts may come from a seed. Line breaks stay, because an error in the configuration shows its line.
fn printable(text: &str) -> String {
    text.replace(|character: char| character.is_control() && character != '\n', "?")
}

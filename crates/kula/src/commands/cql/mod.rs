//! `kula cql`: statements from a terminal, a file or a pipe, sent to one node (`docs/develop/cql.md`).

pub(super) mod address;
mod complete;
mod failure;
mod page;
mod script;
mod session;
mod setting;
mod terminal;

pub use failure::CqlFailure;
pub use page::escaped;

use crate::{
    cli::{Cql, Global},
    client::{Client, Failure},
    commands::transfer::many,
    exit::Verdict,
    next::Invocation,
    print,
};
use anyhow::Context;
use kula_cql::syntax::limits::STATEMENT_BYTES_MAX;
pub use page::escaped_lines;
use script::Script;
use session::{Flow, Session};
use std::{
    fs::File,
    io::{self, BufRead, BufReader, IsTerminal, Read},
    path::{Path, PathBuf},
};
use terminal::{Terminal, Typed};

/// The port at which nodes serve CQL unless `listen.cql` says otherwise.
pub const PORT: u16 = 9042;

/// Files that `SOURCE` may have open within each other. A file that names itself ends here.
const SOURCE_DEPTH_MAX: usize = 16;

pub fn run(wanted: &Cql, global: &Global) -> Result<Verdict, Failure> {
    let address = address::find(wanted.address.as_deref(), "HOST:PORT", &Client::new(global)?, global)?;
    let mut failed = 0;
    let mut run_all = |input: &mut dyn BufRead, name| {
        let mut session = Session::open(&address, wanted, global)?;
        run_script(&mut session, input, name, 0).map(|_| failed = session.failed)
    };
    match (&wanted.execute, &wanted.file) {
        (Some(text), _) => run_all(&mut text.as_bytes(), None),
        (None, Some(path)) if path.as_os_str() != "-" => run_all(&mut open(path)?, Some(&path.display().to_string())),
        (None, None) if io::stdin().is_terminal() => converse(Session::open(&address, wanted, global)?, global),
        (None, _) => run_all(&mut io::stdin().lock(), Some("standard input")),
    }?;
    if failed > 0 {
        errln!("{} failed", many(failed, "statement"));
        return Ok(Verdict::Error);
    }
    Ok(Verdict::Ok)
}

fn open(path: &Path) -> Result<BufReader<File>, Failure> {
    Ok(BufReader::new(
        File::options().read(true).open(path).with_context(|| format!("cannot read {}", path.display()))?,
    ))
}

/// Runs the file that `SOURCE` has named within `depth` others. As in cqlsh, its path starts at the working directory.
fn run_source(session: &mut Session<'_>, name: &str, depth: usize) -> Result<Flow, Failure> {
    if depth >= SOURCE_DEPTH_MAX {
        return Err(Failure::Usage(format!(
            "SOURCE of {name} is within {SOURCE_DEPTH_MAX} others; does a file name itself?"
        )));
    }
    let in_home = name.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    run_script(session, &mut open(&in_home.unwrap_or_else(|| PathBuf::from(name)))?, Some(name), depth + 1)
}

/// Runs each statement as soon as it is read, up to the first that fails unless the session keeps going.
fn run_script(
    session: &mut Session<'_>,
    input: &mut dyn BufRead,
    name: Option<&str>,
    depth: usize,
) -> Result<Flow, Failure> {
    let (mut script, mut line, mut number) = (Script::default(), String::new(), 0);
    let mut input: Box<dyn BufRead> = Box::new(input);
    if let Some(name) = name {
        input = kula_records::decoded(input, session.encoding).with_context(|| format!("cannot read {name}"))?;
    }
    loop {
        line.clear();
        number += 1;
        let read = input.by_ref().take(STATEMENT_BYTES_MAX as u64 + 1).read_line(&mut line);
        let read = read.and_then(|bytes| match number == 1 && session.encoding.is_none() && line.contains('\0') {
            true => Err(io::Error::new(io::ErrorKind::InvalidData, "not UTF-8")),
            false => Ok(bytes),
        });
        let read = read.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                io::Error::other(format!("it is {error}; --encoding names the file's encoding"))
            }
            _ => error,
        });
        let is_over =
            read.with_context(|| format!("cannot read line {number} of {}", name.unwrap_or("the statements")))? == 0;
        for statement in if is_over { script.finish() } else { script.push(&line)? } {
            session.source = name.map(str::to_owned);
            let flow = match session.run(&statement, None) {
                Ok(Flow::Source(path)) => run_source(session, &path, depth)?,
                Ok(flow) => flow,
                Err(failure) => session.go_on_after(failure)?,
            };
            if flow == Flow::Exit {
                return Ok(flow);
            }
        }
        if is_over {
            return Ok(Flow::Next);
        }
    }
}

/// The shell: runs what a person types, and goes on after errors.
fn converse(mut session: Session<'_>, global: &Global) -> Result<(), Failure> {
    let (mut terminal, mut script) = (Terminal::open()?, Script::default());
    session.greet();
    let tell = |failure| print::failure(&failure, &Invocation { global, command: None, name: "cql" });
    loop {
        let statements = match terminal.read(&session, script.pending())? {
            Typed::Line(line) => script.push(&format!("{line}\n")),
            Typed::Interrupt => {
                script = Script::default();
                continue;
            }
            Typed::End => return Ok(()),
        };
        for statement in statements.map_err(tell).unwrap_or_default() {
            terminal.remember(&statement.text);
            session.source = None;
            let flow = match session.run(&statement, Some(&mut terminal)) {
                Ok(Flow::Source(path)) => run_source(&mut session, &path, 0),
                flow => flow,
            };
            match flow.map_err(tell) {
                Ok(Flow::Exit) => return Ok(()),
                Ok(Flow::Next | Flow::Source(_)) => {}
                Err(()) => break,
            }
        }
        if script.pending().is_empty() {
            // Lines are counted from the prompt.
            script = Script::default();
        }
    }
}

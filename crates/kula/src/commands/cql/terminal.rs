//! The person's side of the shell: prompts and lines.

use super::{page::escaped, session::Session};
use anyhow::Context;
use std::io::{self, Stdin, Write};

const MORE: &str = "-- more: Enter shows the next page, q ends -- ";

pub enum Typed {
    /// Without its line break.
    Line(String),
    /// Ctrl-D.
    End,
}

pub struct Terminal {
    input: Stdin,
}

impl Terminal {
    pub fn open() -> anyhow::Result<Self> {
        Ok(Terminal { input: io::stdin() })
    }

    /// Prompts for a line. `pending` is the statement so far.
    pub fn read(&mut self, session: &Session<'_>, pending: &str) -> anyhow::Result<Typed> {
        self.line(&prompt(session.keyspace.as_deref(), pending))
    }

    /// Asks whether the next page is wanted.
    pub fn wants_more(&mut self) -> bool {
        matches!(self.line(MORE), Ok(Typed::Line(line)) if line.trim().is_empty())
    }

    fn line(&mut self, prompt: &str) -> anyhow::Result<Typed> {
        io::stderr().write_all(prompt.as_bytes()).ok();
        let mut line = String::new();
        Ok(match self.input.read_line(&mut line).context("cannot read the terminal")? {
            0 => Typed::End,
            _ => Typed::Line(line.trim_end_matches('\n').into()),
        })
    }
}

/// `cql:shop> `, or dots of the same width within a statement.
fn prompt(keyspace: Option<&str>, pending: &str) -> String {
    let name = keyspace.map_or("cql".into(), |keyspace| format!("cql:{}", escaped(keyspace)));
    if pending.is_empty() { format!("{name}> ") } else { format!("{:>1$}> ", "...", name.len()) }
}

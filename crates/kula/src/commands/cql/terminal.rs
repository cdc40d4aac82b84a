//! The person's side of the shell: prompts, lines, history and completion.

use super::{
    complete::{Completion, Names, complete},
    failure::may_hold_password,
    page::escaped,
    session::Session,
    setting,
};
use anyhow::Context;
use kula_cql::client::{Blocking, Options};
use rustyline::{
    Behavior, CompletionType, Config, Editor, Helper, completion::Completer, error::ReadlineError,
    highlight::Highlighter, hint::Hinter, history::FileHistory, validate::Validator,
};
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};
use tokio::time::timeout;

const MORE: &str = "-- more: Enter shows the next page, q ends -- ";
/// The file of the history in the home directory, and the number of statements that it keeps.
const HISTORY_FILE: &str = ".kula_cql_history";
const HISTORY_STATEMENTS: usize = 1_000;
/// Longest wait for an answer of the node after Tab, during which no key has an effect.
const NAMES_WAIT_MAX: Duration = Duration::from_secs(1);

pub enum Typed {
    /// Without its line break.
    Line(String),
    /// Ctrl-C.
    Interrupt,
    /// Ctrl-D.
    End,
}

pub struct Terminal {
    editor: Editor<Completing, FileHistory>,
    history_file: Option<PathBuf>,
}

/// The surroundings of the line that is being typed.
struct Completing {
    cql: Rc<Blocking>,
    keyspace: Option<String>,
    /// The earlier lines of the statement.
    pending: String,
}

impl Terminal {
    pub fn open() -> anyhow::Result<Self> {
        // Prompts must not end up among rows that are written to a file.
        let behavior = if io::stdout().is_terminal() { Behavior::Stdio } else { Behavior::PreferTerm };
        let config = Config::builder().max_history_size(HISTORY_STATEMENTS)?;
        let config = config.behavior(behavior).completion_type(CompletionType::List).build();
        let mut editor = Editor::with_config(config).context("cannot open the terminal")?;
        let history_file = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
        if let Some(file) = &history_file {
            // The first shell finds no file.
            editor.load_history(file).ok();
        }
        Ok(Terminal { editor, history_file })
    }

    /// Prompts for a line. `pending` is the statement so far.
    pub fn read(&mut self, session: &Session<'_>, pending: &str) -> anyhow::Result<Typed> {
        let (cql, keyspace) = (session.cql.clone(), session.keyspace.clone());
        self.editor.set_helper(Some(Completing { cql, keyspace, pending: pending.into() }));
        self.line(&prompt(session.keyspace.as_deref(), pending))
    }

    /// Asks whether the next page is wanted.
    pub fn wants_more(&mut self) -> bool {
        self.editor.set_helper(None);
        matches!(self.line(MORE), Ok(Typed::Line(line)) if line.trim().is_empty())
    }

    /// Adds a statement or a command to the history, unless it may hold a password.
    pub fn remember(&mut self, text: &str) {
        if may_hold_password(text) {
            return;
        }
        let entry = if setting::is_command(text) { text.trim_end().to_string() } else { format!("{text};") };
        if let (Ok(true), Some(file)) = (self.editor.add_history_entry(entry), &self.history_file) {
            // A file that cannot be read is replaced. Where none can be written, the history lasts until the shell ends.
            self.editor.append_history(file).or_else(|_| self.editor.save_history(file)).ok();
        }
    }

    fn line(&mut self, prompt: &str) -> anyhow::Result<Typed> {
        match self.editor.readline(prompt) {
            Ok(line) => Ok(Typed::Line(line)),
            Err(ReadlineError::Interrupted) => Ok(Typed::Interrupt),
            Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                errln!("the input is not UTF-8, and is dropped");
                Ok(Typed::Interrupt)
            }
            Err(ReadlineError::Eof) => Ok(Typed::End),
            Err(error) => Err(error).context("cannot read the terminal"),
        }
    }
}

impl Completing {
    /// The names of this moment; None if the node does not answer in time.
    fn names(&self) -> Option<Names> {
        let whole = Options { page_rows: None, ..Options::default() };
        let rows = |select| {
            let answer = self.cql.run(async |client| timeout(NAMES_WAIT_MAX, client.query(select, &whole)).await);
            answer.ok()?.ok()?.texts().ok()
        };
        let mut names = Names::default();
        for keyspace in rows("SELECT keyspace_name FROM system_schema.keyspaces")?.concat() {
            names.entry(keyspace).or_default();
        }
        let of_users = rows("SELECT keyspace_name, table_name, column_name FROM system_schema.columns")?;
        let of_system = rows("SELECT keyspace_name, table_name, column_name FROM system_virtual_schema.columns")?;
        for [keyspace, table, column] in of_users.into_iter().chain(of_system).flat_map(<[String; 3]>::try_from) {
            names.entry(keyspace).or_default().entry(table).or_default().push(column);
        }
        Some(names)
    }
}

impl Completer for Completing {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &rustyline::Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let (text, cursor) = (format!("{}{line}", self.pending), self.pending.len() + at);
        let Completion { start, words } =
            complete(&text, cursor, self.keyspace.as_deref(), &self.names().unwrap_or_default());
        Ok((start.saturating_sub(self.pending.len()), words.iter().map(|word| escaped(word)).collect()))
    }
}

impl Hinter for Completing {
    type Hint = String;
}

impl Highlighter for Completing {}

impl Validator for Completing {}

impl Helper for Completing {}

/// `cql:shop> `, or dots of the same width within a statement.
fn prompt(keyspace: Option<&str>, pending: &str) -> String {
    let name = keyspace.map_or("cql".into(), |keyspace| format!("cql:{}", escaped(keyspace)));
    if pending.is_empty() { format!("{name}> ") } else { format!("{:>1$}> ", "...", name.len()) }
}

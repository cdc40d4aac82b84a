//! The connection of `kula cql` with its settings: runs statements and prints their results.

use super::{
    failure::CqlFailure,
    page::{self, Printer, escaped},
    script::Statement,
    setting::{self, CommandEffect, Settings, TERMINAL_PAGE_ROWS},
    terminal::Terminal,
};
use crate::{
    cli::{Cql, Global, Output},
    client::Failure,
    commands::transfer::many,
    next::Invocation,
    print, streams,
};
use kula_cql::{
    client::{Blocking, ClientError, Config, Options, QueryAnswer, limits::PAGE_ROWS},
    protocol::{QueryResult, Rows},
};
use kula_tls::Credentials;
use kula_types::span::micros_text;
use kula_values::{Quoted, ValueError};
use std::{rc::Rc, time::Duration};

/// Wait beyond `--timeout`, so that a node's own answer at its deadline arrives.
const GRACE: Duration = Duration::from_secs(2);
/// Looks at a trace that is not complete, and the pause between two.
const TRACE_LOOKS_MAX: u32 = 20;
const TRACE_PAUSE: Duration = Duration::from_millis(50);

/// Whether further statements are run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flow {
    Next,
    /// The statements of this file come first.
    Source(String),
    Exit,
}

pub struct Session<'a> {
    address: &'a str,
    global: &'a Global,
    credentials: Credentials,
    /// The name of the file that the statements come from.
    pub source: Option<String>,
    /// Shared with the completion of names.
    pub cql: Rc<Blocking>,
    settings: Settings,
    /// The keyspace of the last `USE`.
    pub keyspace: Option<String>,
    keeps_going: bool,
    pub encoding: Option<kula_records::TextEncoding>,
    /// Statements after whose failure the session went on.
    pub failed: u64,
}

impl<'a> Session<'a> {
    pub fn open(address: &'a str, wanted: &Cql, global: &'a Global) -> Result<Self, Failure> {
        let credentials = global.credentials()?;
        let cql = Rc::new(connect(address, global, &credentials).map_err(|error| CqlFailure::new(&error))?);
        // As in cqlsh, a name is folded to lower case unless it is in double quotes.
        let keyspace = wanted.keyspace.as_deref().map(|name| {
            let quoted = name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            quoted.map_or_else(|| name.to_lowercase(), str::to_owned)
        });
        if let Some(keyspace) = &keyspace {
            cql.query(&format!("USE {}", Quoted(keyspace))).map_err(|error| CqlFailure::unplaced(&error))?;
        }
        let (settings, keeps_going) = (Settings::default(), wanted.keep_going);
        Ok(Session {
            address,
            global,
            credentials,
            source: None,
            cql,
            settings,
            keyspace,
            keeps_going,
            encoding: wanted.encoding,
            failed: 0,
        })
    }

    /// Prints and counts the failure of a statement if the session keeps going, and returns it otherwise.
    pub fn go_on_after(&mut self, failure: Failure) -> Result<Flow, Failure> {
        if !self.keeps_going {
            return Err(failure);
        }
        print::failure(&failure, &Invocation { global: self.global, command: None, name: "cql" });
        self.failed += 1;
        Ok(Flow::Next)
    }

    /// Begins the conversation with a person.
    pub fn greet(&mut self) {
        self.settings.page_rows = Some(TERMINAL_PAGE_ROWS);
        let cluster = self.rows("SELECT cluster_name FROM system.local").unwrap_or_default().concat().concat();
        let cluster = if cluster.is_empty() { cluster } else { format!(", cluster {}", escaped(&cluster)) };
        errln!("connected to {}{cluster}. HELP lists commands, Ctrl-D ends", self.address);
    }

    /// The rows of one of the shell's own queries, as texts.
    pub fn rows(&self, text: &str) -> Result<Vec<Vec<String>>, ClientError> {
        self.cql.rows(text)
    }

    /// Runs a statement or a command. At a terminal the person is asked before each further page.
    pub fn run(&mut self, statement: &Statement, terminal: Option<&mut Terminal>) -> Result<Flow, Failure> {
        if !setting::is_command(&statement.text) {
            let ran = self.reconnect().and_then(|()| self.pages(&statement.text, terminal));
            ran.map_err(|error| CqlFailure::of(&error, statement, self.source.as_deref()))?;
            return Ok(Flow::Next);
        }
        let shown = match self.settings.obey(&statement.text)? {
            CommandEffect::Say(text) => Ok(text),
            CommandEffect::Source(path) => return Ok(Flow::Source(path)),
            CommandEffect::Exit => return Ok(Flow::Exit),
            CommandEffect::ShowVersion => self.local("release_version, cql_version").map(|versions| {
                format!(
                    "kula {}; the node answers as Cassandra {}",
                    env!("CARGO_PKG_VERSION"),
                    versions.join(" with CQL ")
                )
            }),
            CommandEffect::ShowHost => self
                .local("cluster_name")
                .map(|name| format!("connected to {}, cluster {}", self.address, name.concat())),
            CommandEffect::ShowTrace(id) => match self.reconnect().and_then(|()| self.trace(&id)).transpose() {
                Some(trace) => trace,
                None => return Err(Failure::Usage(format!("there is no trace {id}"))),
            },
        };
        self.say(&shown.map_err(|error| CqlFailure::new(&error))?);
        Ok(Flow::Next)
    }

    /// Columns of `system.local`, ready to be printed.
    fn local(&mut self, columns: &str) -> Result<Vec<String>, ClientError> {
        self.reconnect()?;
        Ok(self
            .rows(&format!("SELECT {columns} FROM system.local"))?
            .concat()
            .iter()
            .map(|text| escaped(text))
            .collect())
    }

    /// Connects again if the node has closed the connection since the last statement.
    fn reconnect(&mut self) -> Result<(), ClientError> {
        let is_closed = self.cql.run(async |client| {
            // The first turn polls the socket, the second lets the connection see its end.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            client.is_closed()
        });
        if is_closed {
            let cql = connect(self.address, self.global, &self.credentials)?;
            let keyspace = self.keyspace.take();
            self.cql = Rc::new(cql);
            errln!("note: connected to {} again", self.address);
            if let Some(keyspace) = &keyspace {
                self.cql.query(&format!("USE {}", Quoted(keyspace)))?;
            }
            self.keyspace = keyspace;
        }
        Ok(())
    }

    fn pages(&mut self, text: &str, mut terminal: Option<&mut Terminal>) -> Result<(), ClientError> {
        let Settings { consistency, serial_consistency, page_rows, expand, is_traced } = self.settings;
        let serial_consistency = Some(serial_consistency);
        let mut options = Options {
            consistency,
            serial_consistency,
            page_rows: page_rows.or(Some(PAGE_ROWS)),
            is_traced,
            ..Options::default()
        };
        let mut printer = Printer::new(expand, print::width());
        loop {
            let Some(answer) = self.query(text, &options, terminal.is_some())? else {
                errln!("interrupted; a write may or may not have happened");
                return Ok(());
            };
            answer.warnings.iter().for_each(|warning| errln!("warning: {}", escaped(warning)));
            options.paging_state = answer.paging_state();
            let shown_before = printer.rows;
            match &answer.result {
                QueryResult::Rows(rows) => {
                    let lines = self.lines(rows, &mut printer);
                    streams::bytes(lines.map_err(|error| ClientError::Protocol { why: error.to_string() })?.as_bytes());
                }
                QueryResult::KeyspaceSet(keyspace) => self.keyspace = Some(keyspace.clone()),
                QueryResult::Void | QueryResult::Prepared(_) | QueryResult::SchemaChanged(_) => {}
            }
            self.show_trace(&answer);
            if options.paging_state.is_none() || !streams::is_read() {
                return Ok(());
            }
            let asked = terminal.as_deref_mut().filter(|_| page_rows.is_some() && printer.rows > shown_before);
            if asked.is_some_and(|terminal| !terminal.wants_more()) {
                return Ok(());
            }
        }
    }

    /// One page; `None` if the person at the terminal pressed Ctrl-C.
    fn query(&self, text: &str, options: &Options, at_terminal: bool) -> Result<Option<QueryAnswer>, ClientError> {
        self.cql.run(async |client| {
            tokio::select! {
                answer = client.query(text, options) => answer.map(Some),
                Ok(()) = crate::signals::ctrl_c(), if at_terminal => Ok(None),
            }
        })
    }

    /// The lines of a page; those of the last page end with the number of rows.
    fn lines(&self, rows: &Rows, printer: &mut Printer) -> Result<String, ValueError> {
        if self.global.output == Output::Json {
            printer.rows += rows.len() as u64;
            return page::json_lines(rows);
        }
        if let Some(definitions) = page::definitions(rows, std::io::IsTerminal::is_terminal(&std::io::stdout())) {
            return Ok(definitions);
        }
        let is_last = rows.metadata.paging_state.is_none();
        let is_shown = !rows.is_empty() || (is_last && printer.rows == 0);
        let lines = if is_shown { printer.lines(rows)? } else { String::new() };
        Ok(if is_last { format!("{lines}({})\n", many(printer.rows, "row")) } else { lines })
    }

    /// A trace that cannot be read does not make its statement fail.
    fn show_trace(&self, answer: &QueryAnswer) {
        let Some(id) = answer.tracing_id else { return };
        match self.trace(&id.to_string()) {
            Ok(Some(trace)) => self.say(&trace),
            Ok(None) => errln!("warning: the trace {id} is not complete yet"),
            Err(error) => errln!("warning: the trace {id} cannot be read: {}", escaped(&error.to_string())),
        }
    }

    fn trace(&self, id: &str) -> Result<Option<String>, ClientError> {
        // The node stores a trace at ONE while no quorum is up.
        let at_one = Options { consistency: kula_cql::protocol::Consistency::One, ..Options::default() };
        let rows = |text: &str| -> Result<Vec<Vec<String>>, ClientError> {
            self.rows(text).or_else(|_| self.cql.run(async |client| client.query(text, &at_one).await)?.texts())
        };
        for _ in 0..TRACE_LOOKS_MAX {
            let session = rows(&format!("SELECT duration FROM system_traces.sessions WHERE session_id = {id}"))?;
            let Ok(micros) = session.concat().concat().parse() else {
                std::thread::sleep(TRACE_PAUSE);
                continue;
            };
            let events = "SELECT source_elapsed, source, activity FROM system_traces.events";
            let events = rows(&format!("{events} WHERE session_id = {id}"))?;
            let events = events.iter().map(|event| event.iter().map(|text| escaped(text)).collect()).collect();
            let table = print::table(&["AFTER µs", "NODE", "ACTIVITY"], events);
            return Ok(Some(format!("trace {id}, {}\n{table}", micros_text(micros))));
        }
        Ok(None)
    }

    /// Prints what is no row: beside JSON on standard error.
    fn say(&self, text: &str) {
        match self.global.output {
            Output::Human => outln!("{text}"),
            Output::Json => errln!("{text}"),
        }
    }
}

pub fn connect(address: &str, global: &Global, credentials: &Credentials) -> Result<Blocking, ClientError> {
    Blocking::connect_with(address, Config { timeout: global.timeout + GRACE, ..Config::default() }, credentials)
}

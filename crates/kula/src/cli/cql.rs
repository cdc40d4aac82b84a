//! The words of `kula cql`.

use clap::Args;
use std::path::PathBuf;

/// Run statements of CQL: a shell at a terminal, else those of -e, -f or standard input
///
/// A statement ends with `;` and may take several lines. In the shell, HELP lists its own commands. Outside of it the
/// first statement that fails ends the run.
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    kula cql\n  \
    kula cql -e 'SELECT package, version FROM demo.packages LIMIT 3'\n  \
    kula cql -f schema.cql 127.0.0.2\n  \
    kula cql --output json -e 'SELECT * FROM demo.packages' | head      one object a row\n\n\
    More: docs/develop/cql.md")]
pub struct Cql {
    /// The node [default: the node of --at]
    #[arg(value_name = "HOST[:PORT]")]
    pub address: Option<String>,
    /// Run these statements and end
    #[arg(short, long, value_name = "STATEMENTS", conflicts_with = "file", allow_hyphen_values = true)]
    pub execute: Option<String>,
    /// Run the statements of this file and end; - reads standard input
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// The encoding of files without a byte order mark, such as windows-1252 [default: UTF-8]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<kula_records::TextEncoding>,
    /// Begin in this keyspace, as after USE
    #[arg(short, long, value_name = "KEYSPACE")]
    pub keyspace: Option<String>,
    /// Go on after a statement that fails, as cqlsh does; the exit code is then 1
    #[arg(long)]
    pub keep_going: bool,
}

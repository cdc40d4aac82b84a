//! The arguments of `kula audit`.

use clap::Args;
use kula_types::Timestamp;
use std::time::Duration;

/// Show who has used or tried to use audited data, from the files of all nodes
///
/// The lines are merged by time, and have no keys or values. With --output json, each is one object, as the files have it.
/// The exit code is 3 if a node does not answer, or cannot read all its files.
#[derive(Args, Debug)]
pub struct Audit {
    /// Only lines about this table, or about KEYSPACE.*; with those about all tables, such as a backup's
    #[arg(long, short, value_name = "KEYSPACE.TABLE", value_parser = table)]
    pub table: Option<String>,
    /// Only lines of this role
    #[arg(long, value_name = "ROLE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub role: Option<String>,
    /// Only lines from this time on: a time with its zone, or a span before now, such as 2h
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    pub since: Option<Moment>,
    /// Only lines before this time, which is given likewise
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    pub until: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
pub enum Moment {
    At(Timestamp),
    Ago(Duration),
}

impl Moment {
    fn parse(text: &str) -> Result<Moment, String> {
        let at = |_| super::backup::time(text).map(Moment::At).map_err(|why| why + ", and a span before now as 2h");
        humantime::parse_duration(text).map(Moment::Ago).or_else(at)
    }

    /// Microseconds since 1970.
    pub fn micros(self, now: Timestamp) -> i64 {
        match self {
            Moment::At(time) => time.micros(),
            Moment::Ago(span) => now.saturating_sub(span).micros().max(0),
        }
    }
}

fn table(text: &str) -> Result<String, &'static str> {
    kula_access_log::Filter::is_table(text)
        .then(|| text.into())
        .ok_or("a table is named KEYSPACE.TABLE, and all of a keyspace KEYSPACE.*")
}

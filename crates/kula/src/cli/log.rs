//! The arguments of `kula log`.

use clap::Subcommand;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub enum Log {
    /// Print the recent events of all nodes, then new ones as they happen, until Ctrl-C
    Follow,
    /// Change the level of an actor and those below it for a time, on the node of --at; alone, show the levels
    Level {
        /// Such as storage=debug. `node` stands for all actors. Levels: trace, debug, info, warning, error, critical;
        /// `default` ends an earlier change
        #[arg(value_name = "ACTOR=LEVEL")]
        setting: Option<String>,
        /// How long the level holds, at most 24h [default: 10m]
        #[arg(long = "for", value_name = "SPAN", requires = "setting", value_parser = humantime::parse_duration)]
        span: Option<Duration>,
    },
}

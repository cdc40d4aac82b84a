//! Black-box tests: the binary as users get it, over HTTP and the command line. One test binary.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "these are tests, helpers included")]

mod clients;
mod cluster;
mod cluster_addresses;
mod cluster_classroom;
mod cluster_clocks;
mod cluster_command;
mod cluster_cql;
mod cluster_cql_schema;
mod cluster_cuts;
mod cluster_faults;
mod cluster_forming;
mod cluster_grows;
mod cluster_lost;
mod cluster_refusals;
mod cluster_sessions;
mod cluster_sizes;
mod cluster_sloppy;
mod cluster_wide;
mod columns;
mod command_line;
mod cql_shell;
mod damage;
mod deploy;
mod durability;
mod faults;
mod harness;
mod http;
mod import;
mod load;
mod logs;
mod namespaces;
mod overload;
mod start;
mod start_and_stop;
mod storage_tasks;

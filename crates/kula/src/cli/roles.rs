//! The arguments of `kula role`, `kula grant` and `kula revoke`.

use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum Role {
    /// Create a role; with --login or --password it is a user, otherwise a group of permissions
    Create {
        name: String,
        #[command(flatten)]
        settings: RoleSettings,
    },
    /// Change settings of a role; the others stay as they are
    Alter {
        name: String,
        #[command(flatten)]
        settings: RoleSettings,
    },
    /// Drop a role with all that was granted to it
    Drop { name: String },
    /// List all roles
    List,
    /// Show one role with all its permissions
    Show { name: String },
}

#[derive(Args, Debug)]
pub struct RoleSettings {
    /// The role may log in, with its password or with a client certificate of its name
    #[arg(long, conflicts_with = "no_login")]
    pub login: bool,
    /// The role may not log in
    #[arg(long)]
    pub no_login: bool,
    /// Set a password, which is asked for, or read as one line from standard input
    #[arg(long, conflicts_with = "no_password")]
    pub password: bool,
    /// Remove the password
    #[arg(long)]
    pub no_password: bool,
    /// The role has every permission
    #[arg(long, conflicts_with = "no_superuser")]
    pub superuser: bool,
    /// The role has only the permissions that were granted to it
    #[arg(long)]
    pub no_superuser: bool,
    /// Most requests a second at each node; 0 sets no limit
    #[arg(long, value_name = "N")]
    pub requests_per_second: Option<u64>,
    /// Most bytes a second of requests and answers at each node; 0 sets no limit
    #[arg(long, value_name = "BYTES")]
    pub bytes_per_second: Option<u64>,
    /// Most requests without an answer at each node; 0 sets no limit
    #[arg(long, value_name = "N")]
    pub in_flight: Option<u64>,
    /// The role's share of a node's work while several roles wait for their turns; 0 returns to the default of 1
    #[arg(long, value_name = "N")]
    pub weight: Option<u64>,
    /// Longest time of a CQL read or write, in place of cql.statement_timeout; 0 returns to that setting
    #[arg(long, value_name = "MS")]
    pub statement_timeout_ms: Option<u64>,
    /// The requests of the role and of its members that are recorded in the audit files
    #[arg(long, value_name = "LEVEL", value_parser = ["none", "writes", "all"])]
    pub audit: Option<String>,
}

#[derive(Args, Debug)]
#[command(
    after_help = "PERMISSION: CREATE, ALTER, DROP, SELECT, MODIFY, AUTHORIZE, DESCRIBE, MONITOR, OPERATE, UNMASK or SELECT_MASKED;\n\
several with commas; ALL\n\
RESOURCE:   everything, all keyspaces, [keyspace] NAME, all tables in KEYSPACE, [table] KEYSPACE.TABLE, all roles, role NAME\n\n\
Examples:\n  kula grant SELECT,MODIFY on shop to app\n  kula grant staff to alice\n  kula revoke MONITOR on everything from alice"
)]
pub struct Grant {
    /// A permission, `on` and a resource, or else a role; then `to` (revoke: `from`) and the role that gets or loses it
    #[arg(value_name = "WORD", required = true, num_args = 3..)]
    pub words: Vec<String>,
}

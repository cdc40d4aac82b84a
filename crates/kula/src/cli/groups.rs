//! The groups in which `kula --help` lists its commands. clap itself offers only one heading for all subcommands.

use clap::Command;

pub struct Group {
    pub title: &'static str,
    pub commands: &'static [&'static str],
}

pub const GROUPS: &[Group] = &[
    Group { title: "Run nodes", commands: &["demo", "dev", "node", "cluster", "config", "doctor"] },
    Group {
        title: "Read and write",
        commands: &[
            "cql", "get", "put", "del", "update", "history", "resolve", "import", "export", "changes", "migrate",
        ],
    },
    Group { title: "Define the schema", commands: &["keyspace", "table"] },
    Group { title: "Control access", commands: &["role", "grant", "revoke", "cert"] },
    Group {
        title: "Monitor",
        commands: &["status", "health", "top", "queries", "ring", "hints", "lost", "actors", "log", "audit"],
    },
    Group { title: "Change the cluster", commands: &["plan", "autoscale", "upgrade", "ok-to-stop", "rollout"] },
    Group {
        title: "Maintain data",
        commands: &["repair", "flush", "compact", "scrub", "snapshot", "backup", "task", "rate", "sstable", "encrypt"],
    },
    Group { title: "Other tools", commands: &["explain", "bench", "sim", "completions", "manual"] },
];

/// Gives `root` a help text that lists its subcommands by group.
pub fn grouped(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let entries = GROUPS.iter().flat_map(|group| group.commands).map(|name| {
        let about = root.find_subcommand(name).and_then(Command::get_about);
        Command::new(*name).about(about.cloned().unwrap_or_default())
    });
    // clap lays out all groups as one list, so that their columns are aligned and wrapped alike.
    let list = Command::new("kula").disable_help_subcommand(true).subcommands(entries);
    let list = list.help_template(format!("{header}Commands:{header:#}\n{{subcommands}}")).render_help();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (plain, styled) in list.to_string().lines().zip(list.ansi().to_string().lines()) {
        let name = plain.strip_prefix("  ").and_then(|entry| entry.split(' ').next());
        if let Some(Group { title, .. }) = GROUPS.iter().find(|group| group.commands.first().copied() == name) {
            template += &format!(" {header}{title}:{header:#}\n");
        }
        template += &format!("{styled}\n");
    }
    root.help_template(format!("{template}\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = crate::command();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn the_help_lists_each_command_below_the_title_of_its_group() {
        let help = crate::command().render_long_help().to_string();
        let mut rest = help.as_str();
        for Group { title, commands } in GROUPS {
            let entries = commands.iter().map(|name| format!("\n  {name}"));
            for expected in std::iter::once(format!("\n {title}:")).chain(entries) {
                rest = rest.split_once(&expected).unwrap_or_else(|| panic!("{expected} in {help}")).1;
            }
        }
        assert!(rest.contains("--at <URL>") && rest.contains("Exit codes"), "{help}");
    }
}

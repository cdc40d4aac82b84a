//! The reference of commands, from clap's definition of the command line.

use super::{assert_current, checkout, code, head, row};
use crate::cli::groups::GROUPS;
use clap::{Arg, ArgAction, Command};

fn page() -> String {
    let mut root = crate::command();
    root.build();
    let mut page = String::from("# Commands\n\n`kula COMMAND --help` prints the same information.\n");
    page += &head(&["Group", "Commands"]);
    for group in GROUPS {
        let links: Vec<String> = group.commands.iter().map(|name| format!("[{name}](#kula-{name})")).collect();
        page += &row(&[group.title, &links.join(", ")]);
    }
    page += &format!("{}\n## Options of every command\n{}", notes(&root), table(root.get_arguments()));
    for group in GROUPS {
        page += &format!("\n## {}\n", group.title);
        for name in group.commands {
            page += &section(root.find_subcommand(name).unwrap(), &root);
        }
    }
    page
}

/// The section of a command, followed by those of its subcommands.
fn section(command: &Command, parent: &Command) -> String {
    let name = command.get_bin_name().unwrap();
    let about = command.get_long_about().or(command.get_about()).unwrap_or_else(|| panic!("{name} has no description"));
    let usage = command.clone().render_usage();
    let mut text = format!("\n### {name}\n\n{about}\n\n```text\n{usage}\n```\n");
    let is_inherited = |argument: &Arg| {
        argument.is_global_set() && parent.get_arguments().any(|above| above.get_id() == argument.get_id())
    };
    text += &table(command.get_arguments().filter(|argument| !is_inherited(argument)));
    text += &notes(command);
    text.extend(command.get_subcommands().filter(|below| !below.is_hide_set()).map(|below| section(below, command)));
    text
}

fn notes(command: &Command) -> String {
    let notes = command.get_after_long_help().or(command.get_after_help());
    notes.map(|notes| format!("\n```text\n{notes}\n```\n")).unwrap_or_default()
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let is_listed =
        |one: &&Arg| !one.is_hide_set() && !matches!(one.get_action(), ArgAction::Help | ArgAction::Version);
    let rows: String = arguments.filter(is_listed).map(row_of).collect();
    if rows.is_empty() { rows } else { head(&["Argument", "Default", "Meaning"]) + &rows }
}

fn row_of(argument: &Arg) -> String {
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let name = short.map_or_else(|| argument.to_string(), |short| format!("-{short}, {argument}"));
    let mut meaning = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    for value in argument.get_possible_values().iter().filter(|value| !value.is_hide_set()) {
        let help = value.get_help().map(|help| format!(": {help}")).unwrap_or_default();
        meaning += &format!("\n`{}`{help}", value.get_name());
    }
    if let Some(variable) = argument.get_env() {
        meaning += &format!(" [env: {}]", variable.display());
    }
    let defaults = argument.get_default_values().iter().filter(|_| argument.get_action().takes_values());
    let defaults: Vec<_> = defaults.map(|value| value.to_string_lossy()).collect();
    row(&[&code(&name), &code(&defaults.join(",")), &meaning])
}

#[test]
fn the_page_is_current() {
    assert_current("commands", &page());
}

/// The Debian package ships all of `docs/`, and no sources.
#[test]
fn help_texts_point_only_to_pages_that_the_package_has() {
    let page = page();
    let words = page.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/._-".contains(letter));
    let cited: Vec<&str> = words.map(|word| word.trim_end_matches('.')).filter(|word| word.ends_with(".md")).collect();
    assert!(cited.contains(&"docs/operate/runbook.md"), "{cited:?}");
    for path in cited {
        assert!(path.starts_with("docs/") && checkout().join(path).is_file(), "{path}");
    }
}

//! The shell's own commands, which no node sees. Pure.

use crate::client::Failure;
use kula_cql::{
    protocol::Consistency,
    syntax::{TokenKind, tokens},
};

pub const HELP: &str = "\
Statements of CQL end with ; and may take several lines. DESCRIBE KEYSPACES; shows what there is.

CONSISTENCY [LEVEL]     the level of all statements, at first QUORUM
SERIAL CONSISTENCY [L]  the level of conditions: SERIAL or LOCAL_SERIAL
PAGING [ON|OFF|ROWS]    rows of a page; OFF shows all pages without asking
EXPAND [AUTO|ON|OFF]    each value on a line of its own; AUTO: if rows are wider than the terminal
TRACING [ON|OFF]        show how each statement went
SOURCE 'FILE'           run the statements of a file
SHOW VERSION|HOST       the node's versions, or its cluster and address
SHOW SESSION ID         a trace
HELP, EXIT              Ctrl-D ends the shell too

Tab completes keywords and names, Up and Ctrl-R find earlier statements, Ctrl-C drops what was typed.

More: docs/develop/cql.md";

/// First words of the shell's commands.
pub const COMMANDS: [&str; 10] =
    ["CONSISTENCY", "EXIT", "EXPAND", "HELP", "PAGING", "QUIT", "SERIAL", "SHOW", "SOURCE", "TRACING"];

/// The commands that only cqlsh has, each with what takes its place.
const OF_CQLSH: [(&str, &str); 7] = [
    ("CAPTURE", "redirect the output of kula cql -f FILE"),
    ("CLEAR", "press Ctrl-L"),
    ("CLS", "press Ctrl-L"),
    ("COPY", "kula export and kula import take any table"),
    ("ELAPSED", "TRACING ON shows the time of each statement"),
    ("HISTORY", "Up and Ctrl-R find earlier statements"),
    ("LOGIN", "start kula cql with --user"),
];

/// Levels by their names. The serial ones are for reads.
pub const LEVELS: [(&str, Consistency); 11] = [
    ("ANY", Consistency::Any),
    ("ONE", Consistency::One),
    ("TWO", Consistency::Two),
    ("THREE", Consistency::Three),
    ("QUORUM", Consistency::Quorum),
    ("ALL", Consistency::All),
    ("LOCAL_ONE", Consistency::LocalOne),
    ("LOCAL_QUORUM", Consistency::LocalQuorum),
    ("EACH_QUORUM", Consistency::EachQuorum),
    ("SERIAL", Consistency::Serial),
    ("LOCAL_SERIAL", Consistency::LocalSerial),
];
const SERIAL_LEVELS: [(&str, Consistency); 2] =
    [("SERIAL", Consistency::Serial), ("LOCAL_SERIAL", Consistency::LocalSerial)];
const SWITCHES: [(&str, bool); 2] = [("ON", true), ("OFF", false)];
const LAYOUTS: [(&str, Expand); 3] = [("AUTO", Expand::Auto), ("ON", Expand::On), ("OFF", Expand::Off)];

/// Rows of a page at a terminal, as in cqlsh.
pub const TERMINAL_PAGE_ROWS: u32 = 100;

/// Whether rows are shown upright, each value on a line of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expand {
    /// If they are wider than the terminal.
    Auto,
    On,
    Off,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub consistency: Consistency,
    pub serial_consistency: Consistency,
    /// Rows of a page; `None` if all pages are shown without a question.
    pub page_rows: Option<u32>,
    pub expand: Expand,
    pub is_traced: bool,
}

/// The effect of a command.
#[derive(Debug, PartialEq, Eq)]
pub enum CommandEffect {
    Say(String),
    /// The statements of this file are run.
    Source(String),
    ShowVersion,
    ShowHost,
    ShowTrace(String),
    Exit,
}

/// Whether a statement is for the shell and not for a node.
pub fn is_command(text: &str) -> bool {
    let first = tokens(text).next().map(|token| &text[token.start..token.end]);
    first.is_some_and(|first| {
        COMMANDS.into_iter().chain(OF_CQLSH.map(|(word, _)| word)).any(|word| word.eq_ignore_ascii_case(first))
    })
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            consistency: Consistency::Quorum,
            serial_consistency: Consistency::Serial,
            page_rows: None,
            expand: Expand::Auto,
            is_traced: false,
        }
    }
}

impl Settings {
    /// Carries out a text for which `is_command` holds. A command without argument shows its setting.
    pub fn obey(&mut self, text: &str) -> Result<CommandEffect, Failure> {
        let words = tokens(text).filter(|token| token.kind != TokenKind::Comment);
        let mut words = words.map(|token| text[token.start..token.end].to_ascii_uppercase());
        let (command, argument) = (words.next().unwrap_or_default(), words.collect::<Vec<_>>().join(" "));
        let value = match command.as_str() {
            "CONSISTENCY" => choose(&command, &argument, &LEVELS, &mut self.consistency)?.to_string(),
            "EXPAND" => choose(&command, &argument, &LAYOUTS, &mut self.expand)?.to_string(),
            "TRACING" => choose(&command, &argument, &SWITCHES, &mut self.is_traced)?.to_string(),
            "PAGING" => self.page(&argument)?,
            "EXIT" | "QUIT" => return Ok(CommandEffect::Exit),
            "HELP" => return Ok(CommandEffect::Say(HELP.into())),
            "SERIAL" => {
                let (command, level) = ("SERIAL CONSISTENCY", argument.strip_prefix("CONSISTENCY"));
                let level = level.ok_or_else(|| Failure::Usage(format!("the command is {command} [LEVEL]")))?;
                let level = choose(command, level.trim(), &SERIAL_LEVELS, &mut self.serial_consistency)?;
                return Ok(CommandEffect::Say(format!("serial consistency is {level}")));
            }
            "SHOW" => return show(&argument),
            "SOURCE" => return source(text),
            other => {
                let instead = OF_CQLSH.iter().find(|(word, _)| *word == other).map_or("", |(_, instead)| instead);
                return Err(Failure::Usage(format!("{other} is cqlsh's; {instead}")));
            }
        };
        Ok(CommandEffect::Say(format!("{} is {value}", command.to_ascii_lowercase())))
    }

    fn page(&mut self, argument: &str) -> Result<String, Failure> {
        let wrong = || Failure::Usage(format!("PAGING takes ON, OFF or a number of rows, not {argument:?}"));
        self.page_rows = match argument {
            "" => self.page_rows,
            "ON" => Some(TERMINAL_PAGE_ROWS),
            "OFF" => None,
            rows => Some(rows.parse().ok().filter(|&rows| rows > 0).ok_or_else(wrong)?),
        };
        Ok(self.page_rows.map_or("OFF".into(), |rows| rows.to_string()))
    }
}

fn show(argument: &str) -> Result<CommandEffect, Failure> {
    let is_id = |id: &str| kula_values::from_text(&kula_values::Native::Uuid.into(), id).is_ok();
    match argument.split_once(' ').unwrap_or((argument, "")) {
        ("VERSION", "") => Ok(CommandEffect::ShowVersion),
        ("HOST", "") => Ok(CommandEffect::ShowHost),
        ("SESSION", id) if is_id(id) => Ok(CommandEffect::ShowTrace(id.to_ascii_lowercase())),
        _ => Err(Failure::Usage(format!("SHOW takes VERSION, HOST or SESSION with a trace's id, not {argument:?}"))),
    }
}

fn source(text: &str) -> Result<CommandEffect, Failure> {
    let words = Vec::from_iter(tokens(text).filter(|token| token.kind != TokenKind::Comment));
    let path = match words[..] {
        [_, path] => text[path.start..path.end].strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')),
        _ => None,
    };
    let path = path.ok_or_else(|| Failure::Usage("SOURCE takes the name of a file in single quotes".into()))?;
    Ok(CommandEffect::Source(path.replace("''", "'")))
}

/// Sets `setting` to the choice that `argument` names, unless that is empty. Returns the name of the setting's value.
fn choose<T: Copy + PartialEq>(
    command: &str,
    argument: &str,
    choices: &[(&'static str, T)],
    setting: &mut T,
) -> Result<&'static str, Failure> {
    let is_meant = |(name, value): &&(&str, T)| *name == argument || (argument.is_empty() && value == setting);
    let Some(&(name, value)) = choices.iter().find(is_meant) else {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        return Err(Failure::Usage(format!("{command} takes one of {}, not {argument:?}", names.join(", "))));
    };
    *setting = value;
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_changes_its_setting_shows_it_or_changes_nothing() {
        let mut settings = Settings::default();
        let mut obey = |text: &str| match settings.obey(text) {
            Ok(CommandEffect::Say(said)) => said,
            Ok(CommandEffect::Exit) => "exit".into(),
            Ok(other) => format!("{other:?}"),
            Err(failure) => failure.to_string(),
        };
        assert_eq!(obey("consistency"), "consistency is QUORUM");
        assert_eq!(obey("Consistency local_one"), "consistency is LOCAL_ONE");
        assert!(obey("CONSISTENCY MOST").starts_with("CONSISTENCY takes one of ANY, ONE,"));
        assert_eq!(obey("PAGING /* rows */ 7"), "paging is 7");
        assert_eq!(obey("PAGING 0"), "PAGING takes ON, OFF or a number of rows, not \"0\"");
        assert_eq!([obey("tracing on"), obey("quit")], ["tracing is ON", "exit"]);
        let consistency = Consistency::LocalOne;
        assert_eq!(
            settings,
            Settings {
                consistency,
                serial_consistency: Consistency::Serial,
                page_rows: Some(7),
                expand: Expand::Auto,
                is_traced: true
            }
        );
        assert!(is_command("exit") && !is_command("exits") && !is_command("SELECT help FROM t"));
    }
}

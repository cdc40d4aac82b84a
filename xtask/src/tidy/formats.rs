//! Only `placement/src/next.rs` and the crate `upgrade` test the format of a running cluster, so that the next release finds
//! every test that it must delete. And no module keeps twins for the programs of a release (ADR 0093).
//!
//! A test is known by its text: `format` before a comparison, or a constant of the formats after one.

use super::{
    Fault, Source,
    node_code::{files_of_node, lines_where},
    tokens::Token,
};

/// The sources that may compare formats.
const ALLOWED: &[&str] = &[
    "crates/placement/src/next.rs",
    "crates/upgrade/",
    // These two raise the format.
    "crates/operator/src/upgrade.rs",
    "crates/ring/src/change.rs",
    // These ask a stored ring, which may be a backup's.
    "crates/placement/src/form.rs",
    "crates/backup/src/archive/alternatives.rs",
    // The formats of these are those of files.
    "crates/records/",
    "crates/storage/",
    "crates/kula/src/commands/top/recording.rs",
];
/// The files with the helpers of macros.
const MAY_HIDE: [&str; 2] = ["crates/actor/src/context.rs", "crates/fault/src/test_mutants.rs"];

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let files = files_of_node(sources);
    for Source { name, text } in sources.iter().filter(|source| source.name.starts_with("crates/")) {
        let mut add = |line, what: &str| faults.push(Fault { file: name.clone(), line, what: what.into() });
        if files.contains(name.as_str()) && !ALLOWED.iter().any(|allowed| name.starts_with(allowed)) {
            let what = "a test of the cluster's format belongs in placement/src/next.rs, named for what it permits";
            lines_where(text, compares_format).into_iter().for_each(|line| add(line, what));
        }
        if name.contains("/released") || (text.contains("#[doc(hidden)]") && !MAY_HIDE.contains(&name.as_str())) {
            add(0, "only the names in docs/develop/rust-api.md are promised, so no item needs a twin or a hidden mark");
        }
    }
}

fn compares_format(first: &Token<'_>, rest: &[Token<'_>]) -> bool {
    let is_format = |token: &Token<'_>| matches!(token.text, "format" | "FORMAT_NEWEST" | "FORMAT_OLDEST");
    let texts = Vec::from_iter(rest.iter().take(3).map(|token| token.text));
    let operator = match texts[..] {
        ["=" | "!" | "<" | ">", "=", ..] => 2,
        ["<" | ">", ..] => 1,
        _ => return false,
    };
    if rest[operator..].iter().take(2).map(|token| token.text).eq(["format", "!"]) {
        return false;
    }
    let other =
        rest[operator..].iter().take_while(|token| token.text == "." || token.text.starts_with(char::is_alphabetic));
    // The end of `=>` or `->` compares nothing.
    is_format(first) || (!matches!(first.text, "=" | "-") && other.take(5).last().is_some_and(is_format))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines_at_fault(name: &str, text: &str) -> Vec<usize> {
        let mut faults = Vec::new();
        check(&[Source { name: format!("crates/{name}"), text: text.into() }], &mut faults);
        faults.iter().map(|fault| fault.line).collect()
    }

    #[test]
    fn a_comparison_of_formats_is_found_outside_the_file_of_the_next_format() {
        for text in
            ["ring.format >= 8", "format < 8", "ring.load().format == 7", "8 <= ring.format;", "x != FORMAT_NEWEST;"]
        {
            assert!(!lines_at_fault("cql/src/a.rs", text).is_empty(), "{text}");
            assert_eq!(lines_at_fault("placement/src/next.rs", text), [0; 0], "{text}");
        }
        for text in ["format!(\"a\")", "let format = 8;", "_ => ring.format,", "#[cfg(test)] fn a() { format < 8 }"] {
            assert_eq!(lines_at_fault("cql/src/a.rs", text), [0; 0], "{text}");
        }
    }

    #[test]
    fn twins_and_hidden_marks_are_found() {
        assert_eq!(lines_at_fault("cql/src/released.rs", ""), [0]);
        assert_eq!(lines_at_fault("cql/src/a.rs", "#[doc(hidden)] pub fn a() {}"), [0]);
    }
}

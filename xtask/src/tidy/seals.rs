//! The node asks for the seal of a token. `Table::seal`, `prior_seal` and `purged` are the lowest of all tokens, which is
//! right in every test of a healthy cluster and wrong while a range is held.
//!
//! A table is known by its usual names: a variable that ends in `table`, `it`, or the result of a `?`.

use super::{
    Fault, Source,
    node_code::{files_of_node, lines_where},
    tokens::starts_with,
};

/// The sources that mean the lowest seal.
const LOWEST_IS_MEANT: &[&str] = &[
    "crates/schema/",
    // Whole files of votes go by the lowest fence.
    "crates/replica/src/schema_commands.rs",
    // These files skip the walk over the tokens if even the lowest seal is high enough.
    "crates/repair/src/seal/age.rs",
    "crates/repair/src/seal/rules.rs",
    // These files show an operator the oldest range.
    "crates/operator/src/seals/mod.rs",
    "crates/operator/src/tombstone.rs",
    // Only `given_up` is read, which is the same for all tokens.
    "crates/backup/src/coverage.rs",
];

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let mut files = files_of_node(sources);
    files.retain(|file| !file.contains("-model/") && !LOWEST_IS_MEANT.iter().any(|meant| file.starts_with(meant)));
    for source in sources.iter().filter(|source| files.contains(source.name.as_str())) {
        let what =
            "this is the lowest of all tokens; ask for `seal_at`, `purged_at`, `highest_seal` or `lowest_seal_over`";
        let fault = |line| Fault { file: source.name.clone(), line, what: what.into() };
        faults.extend(lines_at_fault(&source.text).into_iter().map(fault));
    }
}

fn lines_at_fault(text: &str) -> Vec<usize> {
    lines_where(text, |before, rest| {
        let is_table = before.text.ends_with("table") || matches!(before.text, "it" | "?");
        let reads = |field| starts_with(rest, &[".", field]) && !starts_with(rest, &[".", field, "("]);
        is_table && (reads("seal") || reads("prior_seal") || starts_with(rest, &[".", "purged", "(", ")"]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seal_of_a_whole_table_is_found_and_namesakes_pass() {
        for text in ["plan.table.seal.epoch()", "schema.table(id)?.prior_seal", "tables.map(|it| it.purged())"] {
            assert_eq!(lines_at_fault(text), [1], "{text}");
        }
        for text in ["table.seal_at(token)", "ask.seal", "it.seal(key)", "#[cfg(test)] mod tests { table.seal }"] {
            assert_eq!(lines_at_fault(text), [0; 0], "{text}");
        }
    }
}

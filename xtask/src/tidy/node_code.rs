//! The sources that run in a node or in its command line, for the rules that tests and added actors need not keep.

use super::{
    Source,
    tokens::{Token, take, take_item, tokens_of},
};
use std::collections::BTreeSet;

/// The crates that depend on `extension` to run added actors. All others that do so are added actors or tests.
const HOSTS: [&str; 2] = ["http", "node"];

/// The path of a source's module, such as `catalog/actor/`.
fn module_of(source: &Source) -> Option<String> {
    let (krate, file) = source.name.strip_prefix("crates/")?.strip_suffix(".rs")?.split_once("/src/")?;
    let below = file.split('/').filter(|part| !["lib", "main", "mod"].contains(part));
    Some(below.fold(format!("{krate}/"), |path, part| path + part + "/"))
}

fn test_modules_of(source: &Source) -> Vec<String> {
    let (Some(module), tokens, mut found) = (module_of(source), tokens_of(&source.text), Vec::new()) else {
        return Vec::new();
    };
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        if !take(&mut rest, &["#", "[", "cfg", "(", "test", ")", "]"]) {
            rest.split_off_first();
        } else if let [.., Token { text: "mod", .. }, name, _] = take_item(&mut rest) {
            found.push(format!("{module}{}/", name.text));
        }
    }
    found
}

/// The sources of the node's own code, without modules of tests.
pub fn files_of_node(sources: &[Source]) -> BTreeSet<&str> {
    let users = sources.iter().filter(|it| it.name.ends_with("/Cargo.toml") && it.text.contains("\nkula-extension"));
    let users = users.filter_map(|manifest| manifest.name.strip_prefix("crates/")?.strip_suffix("/Cargo.toml"));
    let outside = users.filter(|krate| !HOSTS.contains(krate)).chain(["sim"]).map(|krate| format!("{krate}/"));
    let outside = Vec::from_iter(outside.chain(sources.iter().flat_map(test_modules_of)));
    let is_inside =
        |source: &&Source| module_of(source).is_some_and(|it| !outside.iter().any(|other| it.starts_with(other)));
    sources.iter().filter(is_inside).map(|source| source.name.as_str()).collect()
}

/// The lines outside of tests at which `is_at_fault` holds for a token and for those after it.
pub fn lines_where(text: &str, is_at_fault: impl Fn(&Token<'_>, &[Token<'_>]) -> bool) -> Vec<usize> {
    let (tokens, mut lines) = (tokens_of(text), Vec::new());
    let mut rest = &tokens[..];
    while let Some(first) = rest.split_off_first() {
        if first.text == "#" && take(&mut rest, &["[", "cfg", "(", "test", ")", "]"]) {
            take_item(&mut rest);
        }
        if is_at_fault(first, rest) {
            lines.push(first.line);
        }
    }
    lines
}

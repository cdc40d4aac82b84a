//! A citation leads somewhere: each page and each source that a comment, a page or a manifest names is in the checkout.
//!
//! A page is named by its path from the root or from the folder of the file that cites it, a source by the end of its path
//! (`verdict.rs`, `write/mod.rs`).

use super::{Fault, Source};
use std::collections::BTreeSet;

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let files: BTreeSet<&str> = sources.iter().map(|source| source.name.as_str()).collect();
    // Tidy's own tests name what is forbidden.
    for source in sources.iter().filter(|source| !source.name.starts_with("xtask/src/tidy/")) {
        for (index, line) in source.text.lines().enumerate() {
            let prose = if source.name.ends_with(".rs") { comment_of(line) } else { line };
            for cited in cited_in(prose).filter(|cited| !exists(&files, &source.name, cited)) {
                let what =
                    format!("{cited} does not exist: cite a file of this repository, a page by its path from the root");
                faults.push(Fault { file: source.name.clone(), line: index + 1, what });
            }
        }
    }
}

fn exists(files: &BTreeSet<&str>, citing: &str, cited: &str) -> bool {
    let folder = citing.rsplit_once('/').map_or("", |(folder, _)| folder);
    if files.contains(cited) || files.contains(resolved(folder, cited).as_str()) {
        return true;
    }
    // The reader of a tutorial makes sources that are not here.
    let is_end_of = |file: &&str| file.strip_suffix(cited).is_some_and(|rest| rest.ends_with('/'));
    cited.ends_with(".rs") && (citing == "docs/develop/new-actor.md" || files.iter().any(is_end_of))
}

fn comment_of(line: &str) -> &str {
    line.split_once("//").map_or("", |(_, comment)| comment)
}

/// Names of pages and of sources. Patterns (`*.md`) and addresses (`https://..`) are none.
fn cited_in(prose: &str) -> impl Iterator<Item = &str> {
    let is_of_a_path = |letter: char| letter.is_ascii_alphanumeric() || "_-./".contains(letter);
    let words = prose.split(move |letter| !is_of_a_path(letter)).map(|word| word.trim_end_matches('.'));
    words.filter(|word| {
        let stem = word.strip_suffix(".md").or_else(|| word.strip_suffix(".rs"));
        stem.is_some_and(|stem| !stem.is_empty() && !stem.ends_with(['/', '_', '-']) && !stem.starts_with("//"))
    })
}

/// `cited` as seen from `folder`, as a path from the root.
pub fn resolved(folder: &str, cited: &str) -> String {
    let mut path: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in cited.split('/') {
        match part {
            "." => {}
            ".." => drop(path.pop()),
            part => path.push(part),
        }
    }
    path.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The faults of `text` in the file `name`, beside two pages that exist.
    fn faults_of(name: &str, text: &str) -> Vec<String> {
        let source = |name: &str, text: &str| Source { name: name.into(), text: text.into() };
        let sources = [source("docs/mechanism/cell.md", ""), source("docs/format/mutation.md", ""), source(name, text)];
        let mut faults = Vec::new();
        check(&sources, &mut faults);
        faults.iter().map(Fault::to_string).collect()
    }

    #[test]
    fn a_citation_of_a_page_that_does_not_exist_is_a_fault() {
        let expected = "does not exist: cite a file of this repository, a page by its path from the root";
        assert_eq!(
            faults_of("crates/x/src/lib.rs", "//! X.\n// As `design.md` says.\n"),
            [format!("crates/x/src/lib.rs:2: design.md {expected}")]
        );
        assert_eq!(
            faults_of("docs/x.md", "See [the cell](cell.md#levels)."),
            [format!("docs/x.md:1: cell.md {expected}")]
        );
        assert_eq!(faults_of("docs/x.md", "See `gone.rs`.").len(), 1);
        assert_eq!(faults_of("crates/x/Cargo.toml", "description = \"X (cell.md)\"").len(), 1);
    }

    #[test]
    fn pages_that_exist_are_cited_from_the_root_or_from_the_folder() {
        assert_eq!(faults_of("crates/x/src/lib.rs", "//! X (`docs/mechanism/cell.md`).\n"), [""; 0]);
        assert_eq!(faults_of("docs/mechanism/x.md", "`cell.md`, [bytes](../format/mutation.md)."), [""; 0]);
        assert_eq!(faults_of("docs/x.md", "`docs/format/*.md`, https://example.org/other.md"), [""; 0]);
        assert_eq!(faults_of("crates/x/src/lib.rs", "//! X: `src/lib.rs`.\n"), [""; 0]);
        assert_eq!(faults_of("crates/x/src/lib.rs", "//! X.\nlet page = \"other.md\";\n"), [""; 0]);
    }
}

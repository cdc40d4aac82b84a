//! Messages, help texts, alerts, units, scripts and the chart name pages by their paths, which must lead to the text.
//!
//! A path that a release names stays for good, because its binaries and alerts are still in use. If the page moves, a page
//! of links remains at its path. Nothing in this checkout may name or link that one.

use super::{Fault, Source, links};
use std::collections::BTreeMap;

/// The first line of a page that only keeps an old path.
const MOVED: &str = "# This page has moved\n";
const LIST: &str = "xtask/released-pages.txt";
const RELEASED: &str = include_str!("../../released-pages.txt");

type Pages<'a> = BTreeMap<&'a str, &'a str>;

/// `scripts` are the texts that are no `sources`.
pub fn check(sources: &[Source], scripts: &[Source], faults: &mut Vec<Fault>) {
    let pages = pages_of(sources);
    check_released(RELEASED, &pages, faults);
    for source in sources.iter().chain(scripts).filter(|source| speaks_of_this_checkout(&source.name)) {
        check_names(source, &pages, faults);
    }
}

fn pages_of(sources: &[Source]) -> Pages<'_> {
    let pages = sources.iter().filter(|source| source.name.ends_with(".md"));
    pages.map(|page| (page.name.as_str(), page.text.as_str())).collect()
}

/// Chores and tests also name made-up pages, and those of earlier releases.
fn speaks_of_this_checkout(file: &str) -> bool {
    !["xtask/", "integration/", "deploy/tests/"].iter().any(|folder| file.starts_with(folder))
}

fn check_released(list: &str, pages: &Pages<'_>, faults: &mut Vec<Fault>) {
    for (line, name) in (1..).zip(list.lines()) {
        if !name.is_empty() && !name.starts_with('#') && page_at(name, pages).is_none() {
            let what = format!("a release names {name}: keep its page and its heading, if only with a link");
            faults.push(Fault { file: LIST.into(), line, what });
        }
    }
}

fn check_names(source: &Source, pages: &Pages<'_>, faults: &mut Vec<Fault>) {
    let mut fault = |line: usize, what: String| faults.push(Fault { file: source.name.clone(), line, what });
    for (line, text) in (1..).zip(source.text.lines()) {
        for name in names_in(text) {
            match page_at(&name, pages) {
                None => fault(line, format!("{name} leads nowhere")),
                Some(page) if page.starts_with(MOVED) => fault(line, format!("{name} has moved: name its new place")),
                Some(_) => {}
            }
        }
    }
    if source.name.ends_with(".md") {
        for target in links::targets(source) {
            if page_at(&target, pages).is_some_and(|page| page.starts_with(MOVED)) {
                fault(0, format!("{target} has moved: link its new place"));
            }
        }
    }
}

/// The text of the page that `name` leads to, if it has the heading of the name's anchor.
fn page_at<'a>(name: &str, pages: &Pages<'a>) -> Option<&'a str> {
    let (path, anchor) = name.split_once('#').unwrap_or((name, ""));
    let page: &'a str = pages.get(path).copied()?;
    (anchor.is_empty() || links::anchors(page).contains(anchor)).then_some(page)
}

/// Each path of a page from `docs/` on, with its anchor. Patterns and the addresses of other sites are none.
fn names_in(line: &str) -> Vec<String> {
    let mut names = Vec::new();
    for word in line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_-./#".contains(letter)) {
        let Some((before, rest)) = word.split_once("docs/") else { continue };
        let name = format!("docs/{}", rest.trim_end_matches('.'));
        if !before.starts_with("//") && name.split('#').next().is_some_and(|path| path.ends_with(".md")) {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages() -> Pages<'static> {
        BTreeMap::from([
            ("docs/operate/runbook.md", "# Runbook\n## A node is down\n"),
            ("docs/runbook.md", "# This page has moved\n## Requests fail\n"),
        ])
    }

    fn faults_of(name: &str, text: &str) -> Vec<String> {
        let mut faults = Vec::new();
        check_names(&Source { name: name.into(), text: text.into() }, &pages(), &mut faults);
        faults.iter().map(Fault::to_string).collect()
    }

    #[test]
    fn names_are_found_in_strings_and_paths() {
        assert_eq!(names_in(r#""See\ndocs/a.md#b-c. Or (docs/d/e.md).""#), ["docs/a.md#b-c", "docs/d/e.md"]);
        assert_eq!(names_in("/usr/share/doc/kula/docs/a.md"), ["docs/a.md"]);
        assert_eq!(names_in("docs/*.md docs/{name}.md docs/a.png https://example.org/docs/a.md"), [""; 0]);
    }

    #[test]
    fn a_name_needs_its_page_and_its_heading() {
        let alerts = "docs/operate/runbook.md#a-node-is-down\ndocs/operate/runbook.md#gone\ndocs/gone.md\n";
        assert_eq!(
            faults_of("a.yml", alerts),
            ["a.yml:2: docs/operate/runbook.md#gone leads nowhere", "a.yml:3: docs/gone.md leads nowhere"]
        );
    }

    #[test]
    fn a_page_that_has_moved_is_neither_named_nor_linked() {
        assert_eq!(faults_of("a.rs", "docs/runbook.md"), ["a.rs:1: docs/runbook.md has moved: name its new place"]);
        assert_eq!(
            faults_of("docs/codes/K1.md", "[a](../runbook.md#requests-fail)"),
            ["docs/codes/K1.md: docs/runbook.md has moved: link its new place"]
        );
    }

    #[test]
    fn what_a_release_names_must_stay() {
        let list = "# A comment\n\ndocs/runbook.md#requests-fail\ndocs/runbook.md#a-node-is-down\ndocs/gone.md\n";
        let mut faults = Vec::new();
        check_released(list, &pages(), &mut faults);
        assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [4, 5]);
    }
}

//! Messages, help texts, alerts, units, scripts and the chart name pages by their paths, which must lead to the text.

use super::{Fault, Source, links};
use std::collections::BTreeMap;

type Pages<'a> = BTreeMap<&'a str, &'a str>;

/// `scripts` are the texts that are no `sources`.
pub fn check(sources: &[Source], scripts: &[Source], faults: &mut Vec<Fault>) {
    let pages = pages_of(sources);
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

fn check_names(source: &Source, pages: &Pages<'_>, faults: &mut Vec<Fault>) {
    for (line, text) in (1..).zip(source.text.lines()) {
        for name in names_in(text) {
            if !leads_to_a_page(&name, pages) {
                faults.push(Fault { file: source.name.clone(), line, what: format!("{name} leads nowhere") });
            }
        }
    }
}

/// Whether the page of `name` exists, and has the heading of the name's anchor.
fn leads_to_a_page(name: &str, pages: &Pages<'_>) -> bool {
    let (path, anchor) = name.split_once('#').unwrap_or((name, ""));
    pages.get(path).is_some_and(|page| anchor.is_empty() || links::anchors(page).contains(anchor))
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
        BTreeMap::from([("docs/operate/runbook.md", "# Runbook\n## A node is down\n")])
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
}

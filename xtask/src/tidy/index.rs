//! The one index links every page of the manual. The site's table of contents is made of it (`deploy/manual`).

use super::{Fault, Source, links};

const INDEX: &str = "docs/README.md";
/// Decisions, formats and codes are listed by their folders.
const FOLDERS: [&str; 6] =
    ["docs/start/", "docs/develop/", "docs/operate/", "docs/reference/", "docs/internals/", "docs/mechanism/"];

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let listed = sources.iter().find(|source| source.name == INDEX).map(links::targets).unwrap_or_default();
    for Source { name, .. } in sources {
        let is_of_the_manual = name.ends_with(".md") && FOLDERS.iter().any(|folder| name.starts_with(folder));
        if is_of_the_manual && !listed.contains(name) {
            faults.push(Fault { file: name.clone(), line: 0, what: format!("{INDEX} does not link this page") });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_the_index_does_not_link_is_a_fault() {
        let sources = [
            (INDEX, "| Topic | Pages |\n|---|---|\n| One | [a](start/a.md#top), `mechanism/b.md` |\n"),
            ("docs/start/a.md", "[b](../mechanism/b.md)"),
            ("docs/mechanism/b.md", ""),
            ("docs/adr/0001-c.md", ""),
        ];
        let mut faults = Vec::new();
        check(&sources.map(|(name, text)| Source { name: name.into(), text: text.into() }), &mut faults);
        assert_eq!(Vec::from_iter(faults.iter().map(|fault| &fault.file)), ["docs/mechanism/b.md"]);
    }
}

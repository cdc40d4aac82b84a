//! README repeats figures of the performance page, and must not drift from it.

use super::{Fault, Source};

const README: &str = "README.md";
const HEADING: &str = "## Performance";
const PAGE: &str = "docs/reference/performance.md";

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let text = |name| sources.iter().find(|source| source.name == name).map_or("", |source| source.text.as_str());
    let mut lines = (1..).zip(text(README).lines());
    if !lines.any(|(_, line)| line == HEADING) {
        faults.push(Fault { file: README.into(), line: 0, what: format!("has no section {HEADING:?}") });
    }
    for (line, written) in lines.take_while(|(_, line)| !line.starts_with("## ")) {
        for figure in figures(written).filter(|figure| !figures(text(PAGE)).any(|known| known == *figure)) {
            faults.push(Fault { file: README.into(), line, what: format!("{figure} is no figure of {PAGE}") });
        }
    }
}

fn figures(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_digit() && !",.".contains(letter));
    words.map(|word| word.trim_matches([',', '.'])).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_that_the_page_lacks_is_a_fault() {
        let readme = "3 nodes\n## Performance\n| 45,100 | 61,300 |\nIt needs 0.22.\n## Next\n7\n";
        let sources = [(README, readme), (PAGE, "61,300 and 145,100, at 0.22")];
        let mut faults = Vec::new();
        check(&sources.map(|(name, text)| Source { name: name.into(), text: text.into() }), &mut faults);
        assert_eq!(
            Vec::from_iter(faults.iter().map(Fault::to_string)),
            ["README.md:3: 45,100 is no figure of docs/reference/performance.md"]
        );
    }
}

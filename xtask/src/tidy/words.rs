//! The manual stays short enough to be read: pages, and the sets of pages that one reader needs, have a limit in words.
//!
//! A word stands between white space and has a letter or a digit. Code counts too.

use super::{Fault, Source, links};

const CHECKLIST: &str = "docs/operate/checklist.md";
/// All that an operator must read before production: the checklist, and each page that it links, whole and once.
const CHECKLIST_WORDS_MAX: usize = 10_000;
const USERS_PARTS: [&str; 4] = ["docs/start/", "docs/develop/", "docs/operate/", CHANGELOG];
const USERS_WORDS_MAX: usize = 44_000;
const TASKS: &str = "docs/operate/";
const TASK_WORDS_MAX: usize = 900;
const PAGES: [(&str, usize); 3] =
    [("README.md", 700), ("docs/develop/guarantees.md", 1_500), ("docs/reference/performance.md", 1_500)];
const CHANGELOG: &str = "CHANGELOG.md";
/// All that the changelog says of one release: who must act, with the steps, what is new and what was wrong.
const RELEASE_WORDS_MAX: usize = 1_500;

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let pages: Vec<&Source> = sources.iter().filter(|source| source.name.ends_with(".md")).collect();
    // A page that was renamed must not escape its count.
    for name in PAGES.map(|(name, _)| name).into_iter().chain([CHECKLIST, CHANGELOG]) {
        if !pages.iter().any(|page| page.name == name) {
            faults.push(Fault { file: name.into(), line: 0, what: "is missing, so its words are not counted".into() });
        }
    }
    let mut bound = |file: &str, subject: &str, count: usize, most: usize| {
        if count > most {
            let what = format!("{count} words in {subject} (at most {most}): move details to where they are looked up");
            faults.push(Fault { file: file.into(), line: 0, what });
        }
    };
    for page in &pages {
        if let Some((_, most)) = PAGES.into_iter().find(|(name, _)| page.name == *name) {
            bound(&page.name, "this page", words(&page.text), most);
        }
        if page.name.starts_with(TASKS) {
            bound(&page.name, "this page", words(&page.text), TASK_WORDS_MAX);
        }
        if page.name == CHECKLIST {
            let linked = links::targets(page);
            let count = words_of(&pages, |name| name == CHECKLIST || linked.contains(name));
            bound(CHECKLIST, "this page and those that it links", count, CHECKLIST_WORDS_MAX);
        }
        if page.name == CHANGELOG {
            for release in page.text.split("\n## ").skip(1) {
                bound(CHANGELOG, release.lines().next().unwrap_or_default(), words(release), RELEASE_WORDS_MAX);
            }
        }
    }
    let count = words_of(&pages, |name| USERS_PARTS.iter().any(|part| name.starts_with(part)));
    bound("docs", "start, develop and operate, with the changelog", count, USERS_WORDS_MAX);
}

fn words_of(pages: &[&Source], is_counted: impl Fn(&str) -> bool) -> usize {
    pages.iter().filter(|page| is_counted(&page.name)).map(|page| words(&page.text)).sum()
}

fn words(text: &str) -> usize {
    text.split_whitespace().filter(|word| word.contains(char::is_alphanumeric)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The faults of these files, up to their advice. The other pages that must exist are empty.
    fn faults_of(files: &[(&str, String)]) -> Vec<String> {
        let mut sources: Vec<Source> =
            files.iter().map(|(name, text)| Source { name: name.to_string(), text: text.clone() }).collect();
        for name in PAGES.map(|(name, _)| name).into_iter().chain([CHECKLIST, CHANGELOG]) {
            if !sources.iter().any(|source| source.name == name) {
                sources.push(Source { name: name.into(), text: String::new() });
            }
        }
        let mut faults = Vec::new();
        check(&sources, &mut faults);
        faults.iter().map(|fault| format!("{}: {}", fault.file, fault.what.split(" (at").next().unwrap())).collect()
    }

    fn text(count: usize) -> String {
        "word ".repeat(count)
    }

    #[test]
    fn a_word_has_a_letter_or_a_digit() {
        assert_eq!(words("## Two words\n| 3 | µs |\n|---|---|\n- [a link](x.md)\n```sh\nkula --help\n```\n"), 9);
    }

    #[test]
    fn a_page_may_reach_its_count_but_not_pass_it() {
        for (name, most) in PAGES.into_iter().chain([("docs/operate/task.md", TASK_WORDS_MAX)]) {
            assert_eq!(faults_of(&[(name, text(most))]), [""; 0]);
            assert_eq!(faults_of(&[(name, text(most + 1))]), [format!("{name}: {} words in this page", most + 1)]);
        }
    }

    #[test]
    fn the_checklist_counts_each_page_that_it_links_once() {
        let checklist = "[a](../reference/a.md#x) [b](../reference/a.md) [c](checklist.md#top)";
        let with = |count: usize| {
            let (linked, other) = (("docs/reference/a.md", text(count)), ("docs/reference/b.md", text(1)));
            faults_of(&[(CHECKLIST, checklist.to_owned()), linked, other])
        };
        assert_eq!(with(9_997), [""; 0]);
        assert_eq!(with(9_998), [format!("{CHECKLIST}: 10001 words in this page and those that it links")]);
    }

    #[test]
    fn the_parts_for_users_count_together() {
        let mut files = vec![("docs/start/a.md", text(22_000)), ("docs/develop/a.md", text(21_000))];
        files.push((CHANGELOG, text(1_000)));
        files.push(("docs/internals/a.md", text(1)));
        assert_eq!(faults_of(&files), [""; 0]);
        files.push(("docs/operate/a.md", text(1)));
        assert_eq!(faults_of(&files), ["docs: 44001 words in start, develop and operate, with the changelog"]);
    }

    #[test]
    fn each_release_counts_alone_with_its_sections() {
        let changelog = format!("# Changelog\n## 0.2.0\n{}\n## 0.1.0\n### New\n{}", text(1_499), text(1_499));
        assert_eq!(faults_of(&[(CHANGELOG, changelog)]), ["CHANGELOG.md: 1501 words in 0.1.0"]);
    }

    #[test]
    fn a_counted_page_that_is_gone_is_a_fault() {
        let mut faults = Vec::new();
        check(&[], &mut faults);
        assert_eq!(faults.len(), PAGES.len() + 2);
    }
}

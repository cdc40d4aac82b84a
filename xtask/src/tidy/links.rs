//! Each link of a page leads to a file of the checkout, and its anchor to a heading there.

use super::{Fault, Source, citations::resolved};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::collections::{BTreeMap, BTreeSet};

/// A link or an image that stays within the checkout.
struct Link {
    /// The address as the page has it.
    written: String,
    /// The path from the root.
    target: String,
    anchor: String,
    /// The link's byte offset in its page.
    offset: usize,
    is_image: bool,
}

/// `exists` says whether there is a file or folder at a path from the root.
pub fn check(sources: &[Source], exists: impl Fn(&str) -> bool, faults: &mut Vec<Fault>) {
    let pages = sources.iter().filter(|source| source.name.ends_with(".md"));
    let anchors: BTreeMap<&str, _> = pages.clone().map(|page| (page.name.as_str(), anchors(&page.text))).collect();
    for page in pages {
        for Link { written, target, anchor, offset, .. } in links(page) {
            let has_anchor = anchor.is_empty() || anchors.get(target.as_str()).is_some_and(|all| all.contains(&anchor));
            if !(exists(&target) && has_anchor) {
                let line = page.text[..offset].matches('\n').count() + 1;
                faults.push(Fault { file: page.name.clone(), line, what: format!("the link {written} leads nowhere") });
            }
        }
    }
}

/// The other files that a page links, by their paths from the root.
pub fn targets(page: &Source) -> BTreeSet<String> {
    links(page).filter(|link| !link.is_image && link.target != page.name).map(|link| link.target).collect()
}

fn links(Source { name, text }: &Source) -> impl Iterator<Item = Link> {
    let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
    Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter().filter_map(move |(event, place)| {
        let Event::Start(tag @ (Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })) = &event else {
            return None;
        };
        let (path, anchor) = dest_url.split_once('#').unwrap_or((dest_url, ""));
        (!path.contains("://")).then(|| Link {
            written: dest_url.to_string(),
            target: if path.is_empty() { name.clone() } else { resolved(folder, path) },
            anchor: anchor.into(),
            offset: place.start,
            is_image: matches!(tag, Tag::Image { .. }),
        })
    })
}

/// The anchors of a page's headings: lower case, hyphens for spaces, no other punctuation.
pub fn anchors(page: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in Parser::new(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
                anchors.insert(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_needs_its_file_and_its_heading() {
        let links = "# Here\n[a](../b.md#what-kula-top-shows) [b](#here) [c](https://example.org/x#y) `[d](code)`\n\
                     [e](../b.md#a-comment)\n![f](gone.png)\n[g](#there)\n";
        let sources = [("docs/a.md", links), ("b.md", "## What `kula top` shows?\n```\n# a comment\n```\n")]
            .map(|(name, text)| Source { name: name.into(), text: text.into() });
        let mut faults = Vec::new();
        check(&sources, |path| sources.iter().any(|source| source.name == path), &mut faults);
        assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [3, 4, 5]);
    }
}

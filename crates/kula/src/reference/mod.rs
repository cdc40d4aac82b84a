//! Generates the pages in `docs/reference/` from the code. A test fails when its page is stale, and `cargo xtask bless`
//! rewrites the page.
#![allow(clippy::disallowed_methods, reason = "these tests read and write pages of the checkout")]

mod commands;
mod limits;
mod settings;

use std::path::{Path, PathBuf};

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn assert_current(name: &str, body: &str) {
    let page =
        format!("{body}\n<!-- `cargo xtask bless` generates this page from crates/kula/src/reference/{name}.rs. -->\n");
    let path = checkout().join(format!("docs/reference/{name}.md"));
    if std::env::var("INSTA_UPDATE").is_ok_and(|mode| mode == "always") {
        std::fs::write(&path, &page).unwrap();
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = stored.lines().zip(page.lines()).find(|(stored, generated)| stored != generated);
    assert!(stored == page, "docs/reference/{name}.md is stale; run cargo xtask bless\n{difference:#?}");
}

/// A row of a Markdown table.
fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.trim().replace('|', "\\|").replace('\n', "<br>")).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// The head of a Markdown table.
fn head(titles: &[&str]) -> String {
    format!("\n{}|{}\n", row(titles), "---|".repeat(titles.len()))
}

/// Inline code, or nothing for an empty text.
fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

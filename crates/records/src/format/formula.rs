//! Text that a spreadsheet would compute. An export writes it in quotes behind an apostrophe, which an import removes.

/// Text that already has apostrophes before a formula gets one more, so that removing one is always right.
pub fn needs_mark(text: &str) -> bool {
    let bare = text.trim_start_matches('\'');
    bare.starts_with(['=', '+', '-', '@', '\t', '\r']) && bare.len() > 1 && bare.parse::<f64>().is_err()
}

/// The text of a quoted cell without its mark; None if it has none.
pub fn unmarked(cell: &str) -> Option<&str> {
    cell.strip_prefix('\'').filter(|text| needs_mark(text))
}

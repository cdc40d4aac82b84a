//! Text that a spreadsheet would compute. An export writes an apostrophe before it, which the import of that file removes.

/// The places at which a spreadsheet may begin a cell. With another delimiter than the comma it ignores the quotes.
fn pieces(text: &str) -> impl Iterator<Item = (bool, &str)> {
    // Text that already has apostrophes before a formula gets one more, so that removing one is always right.
    let is_formula = |at: usize, piece: &str| {
        let bare = piece.trim_start_matches(['\'', ' ', '"']);
        let rest = bare.strip_prefix(['=', '+', '-', '@']).unwrap_or_default().trim_end_matches(ENDS);
        let is_number =
            bare.starts_with('-') && rest.starts_with(|it: char| it.is_ascii_digit()) && rest.parse::<f64>().is_ok();
        (!rest.is_empty() && !is_number) || (at == 0 && bare.starts_with(['\t', '\r']))
    };
    text.split_inclusive(ENDS).enumerate().map(move |(at, piece)| (is_formula(at, piece), piece))
}

const ENDS: [char; 4] = [';', '\t', '\n', '\r'];

/// The text with its marks; None if it needs none.
pub fn marked(text: &str) -> Option<String> {
    let marked = || pieces(text).flat_map(|(is_formula, piece)| [if is_formula { "'" } else { "" }, piece]).collect();
    pieces(text).any(|(is_formula, _)| is_formula).then(marked)
}

/// The text without its marks; None if it has none.
pub fn unmarked(text: &str) -> Option<String> {
    let bare = |(is_formula, piece): (bool, _)| str::strip_prefix(piece, '\'').filter(|_| is_formula).unwrap_or(piece);
    text.contains('\'').then(|| pieces(text).map(bare).collect::<String>()).filter(|bare| bare.len() < text.len())
}

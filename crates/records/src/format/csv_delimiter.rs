//! The delimiter of a csv, by its first line and its name. Pure.

/// In the order of preference, unless the file is called a TSV.
const CANDIDATES: [u8; 4] = *b",\t;|";

/// The delimiter, and another one that may have been meant. `line` lacks its text in quotes, and `names` counts `--names`.
///
/// Candidates fit if they give a cell for each name, or else if they are the most frequent ones.
pub fn choose(line: &[u8], names: usize, is_tsv: bool) -> (u8, Option<u8>) {
    let cells = |delimiter: u8| line.split(move |byte| *byte == delimiter);
    let giving = |count| Vec::from_iter(CANDIDATES.into_iter().filter(|it| cells(*it).count() == count));
    let (mut fitting, has_tabs) = (giving(names), is_tsv && line.contains(&b'\t'));
    // Tabs at the end of a line only add empty cells.
    let tabs_fit = cells(b'\t').count() >= names && cells(b'\t').skip(names).all(|cell| cell.trim_ascii().is_empty());
    let takes_tabs = (is_tsv && tabs_fit) || (has_tabs && fitting.is_empty());
    if fitting.is_empty() {
        fitting = giving(CANDIDATES.into_iter().map(|it| cells(it).count()).max().unwrap_or(1));
    }
    let delimiter = match takes_tabs || (is_tsv && fitting.contains(&b'\t')) {
        true => b'\t',
        false => fitting.first().copied().unwrap_or(b','),
    };
    (delimiter, fitting.into_iter().chain(has_tabs.then_some(b'\t')).find(|it| *it != delimiter && line.contains(it)))
}

/// The line without the text of its quoted cells. A quote opens only where a cell may start, and is text elsewhere.
pub fn outside_quotes(mut rest: &[u8]) -> Vec<u8> {
    let (mut outside, mut may_open) = (Vec::new(), true);
    while let Some((&byte, after)) = rest.split_first() {
        outside.push(byte);
        rest = after;
        if byte == b'"' && may_open {
            // A doubled quote closes the cell and opens it again.
            rest = after.splitn(2, |it| *it == b'"').nth(1).unwrap_or_default();
        } else {
            may_open = CANDIDATES.contains(&byte) || (may_open && byte == b' ');
        }
    }
    outside
}

/// The end of an error about the header, if its names contain another delimiter.
pub fn doubt(taken: u8, names: &[String]) -> Option<String> {
    let is_in_names = |it: &u8| *it != taken && names.iter().any(|name| name.as_bytes().contains(it));
    let other = CANDIDATES.into_iter().find(is_in_names)?;
    Some(format!("; the delimiter is taken to be {}, and --delimiter {} gives other names", shown(taken), shown(other)))
}

/// A delimiter as `--delimiter` takes it in a shell.
pub fn shown(delimiter: u8) -> String {
    if delimiter == b'\t' { "tab".into() } else { format!("'{}'", delimiter.escape_ascii()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_true_delimiter_is_taken_if_the_name_says_it_and_is_never_passed_over_in_silence(
            cells in prop::collection::vec("[a,;|\t]{0,3}x\"?|\"(a|,|;|\t|\"\"){0,3}\"", 2..5),
            delimiter in prop::sample::select(CANDIDATES.to_vec()),
            is_tsv: bool,
        ) {
            let between = char::from(delimiter).to_string();
            let line = Vec::from_iter(cells.iter().map(|cell| cell.replace(&between, ""))).join(&between);
            let (taken, other) = choose(&outside_quotes(line.as_bytes()), cells.len(), is_tsv);
            let is_named = delimiter == if is_tsv { b'\t' } else { b',' };
            prop_assert!(taken == delimiter || (!is_named && other.is_some()), "{line:?}");
        }
    }
}

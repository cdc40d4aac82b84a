//! Every metric that the code names has a line in `docs/reference/metrics.md`, and every line there a metric.

use super::{Fault, Source};
use std::collections::BTreeSet;

const PAGE: &str = "docs/reference/metrics.md";
/// The endings that the format of Prometheus adds to a name.
const ENDINGS: [&str; 2] = ["_total", "_bucket"];

pub fn check(sources: &[Source], faults: &mut Vec<Fault>) {
    let Some(page) = sources.iter().find(|source| source.name == PAGE) else { return };
    let rows = page.text.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let listed: BTreeSet<&str> = rows.map(without_ending).collect();
    let mut named = BTreeSet::new();
    for source in sources.iter().filter(|source| source.name.starts_with("crates/") && source.name.contains("/src/")) {
        let code = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for name in code.split('"').filter(|text| is_name(text)).map(without_ending) {
            // A crate that `cargo xtask new-actor` has made documents its metric in its own README.
            if named.insert(name) && !listed.contains(name) && !name.ends_with("_greetings") {
                faults.push(Fault {
                    file: source.name.clone(),
                    line: 0,
                    what: format!("{name} has no line in {PAGE}"),
                });
            }
        }
    }
    for name in listed.difference(&named) {
        faults.push(Fault { file: PAGE.into(), line: 0, what: format!("no code has the metric {name}") });
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with("kula_") && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
}

fn without_ending(name: &str) -> &str {
    ENDINGS.iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_without_a_line_and_a_line_without_a_metric_are_faults() {
        let page = Source { name: PAGE.into(), text: "| `kula_a_total` | counter |\n| `kula_gone` | gauge |".into() };
        let code =
            Source { name: "crates/x/src/lib.rs".into(), text: r#"counter("kula_a"); gauge("kula_new")"#.into() };
        let mut faults = Vec::new();
        check(&[page, code], &mut faults);
        let found: Vec<_> = faults.iter().map(|fault| fault.what.as_str()).collect();
        assert_eq!(found, ["kula_new has no line in docs/reference/metrics.md", "no code has the metric kula_gone"]);
    }
}

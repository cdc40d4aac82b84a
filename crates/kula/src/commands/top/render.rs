//! The screen of `kula top` and `kula demo` as a function of a sample, a view and a size. Pure.

use super::{
    sample::Sample,
    table::{MAILBOXES, TABLES, Table, latency, tables},
    text::{Line, Size, Style, wrap},
    view::View,
};
use crate::print;

/// Lines of a table that shows anything: titles, a row, and the count of the others.
const TABLE_LINES_MIN: usize = 3;
/// Lines that the table with the focus gets before the others get any.
const FOCUS_LINES_MIN: usize = 10;
/// Lines of mailboxes on a printed page.
const PRINTED_MAILBOX_LINES: usize = 10;
/// Lines of clients on a printed page.
const PRINTED_CLIENT_LINES: usize = 22;

/// Exactly `size.rows` lines, with `footer` at the bottom.
pub fn screen(title: &str, sample: &Sample, view: &View, footer: Vec<Line>, size: Size) -> Vec<Line> {
    let mut lines = header(title, sample, size.columns);
    let tables = tables(sample, view.orders, &view.filter);
    let above_footer = size.rows.saturating_sub(footer.len());
    let heights = heights(&tables, view, above_footer.saturating_sub(lines.len()));
    for (index, (table, height)) in tables.iter().zip(heights).enumerate().filter(|(_, (_, height))| *height > 0) {
        lines.push(Line::default());
        lines.extend(table.lines(size.columns, height - 1, (index == view.focus).then_some(view.cursor)));
    }
    lines.resize(above_footer, Line::default());
    lines.extend(footer);
    lines.split_off(lines.len() - size.rows)
}

/// The page for a pipe or a file, with every node, hint and task.
pub fn page(sample: &Sample, columns: usize) -> Vec<Line> {
    let mut lines = header("kula top", sample, columns);
    let heights = [
        usize::MAX,
        usize::MAX,
        usize::MAX,
        PRINTED_MAILBOX_LINES,
        PRINTED_CLIENT_LINES,
        usize::MAX,
        usize::MAX,
        usize::MAX,
    ];
    for (table, height) in
        tables(sample, View::default().orders, "").iter().zip(heights).filter(|(table, _)| table.is_shown())
    {
        lines.push(Line::default());
        lines.extend(table.lines(columns, height, None));
    }
    lines
}

/// The last line of `kula top`.
pub fn keys(view: &View, is_replay: bool) -> Line {
    let filter = Line::new(Style::Warning, format!("filter: {}", view.filter));
    if view.is_typing {
        return filter.and(Style::Plain, "_  ").and_keys(&["enter keep", "esc clear"]);
    }
    if !view.filter.is_empty() {
        return filter.and(Style::Plain, "  ").and_keys(&["esc clear", "tab table", "s sort", "r reverse", "q quit"]);
    }
    let moves = if is_replay { "←→ 1s" } else { "↑↓ scroll" };
    let jumps = if is_replay { "[] 1min" } else { "" };
    Line::default().and_keys(&["tab table", "s sort", "r reverse", "/ filter", moves, jumps, "space pause", "q quit"])
}

/// Shares `left` lines among the tables, each with an empty line above it. Empty tables get only what no other needs.
fn heights(tables: &[Table; TABLES], &View { focus, is_brief, .. }: &View, mut left: usize) -> [usize; TABLES] {
    let mut heights = [0; TABLES];
    let with_rows = || (0..TABLES).filter(|&index| tables[index].row_count() > 0 && !(is_brief && index == MAILBOXES));
    let mut grow = |index: usize, lines_max: usize| {
        let wanted = 1 + (tables[index].row_count() + 1).min(lines_max);
        let height = wanted.clamp(heights[index], heights[index] + left);
        if index == focus || height >= wanted.min(1 + TABLE_LINES_MIN) {
            left -= height - heights[index];
            heights[index] = height;
        }
    };
    grow(focus, FOCUS_LINES_MIN);
    with_rows().for_each(|index| grow(index, TABLE_LINES_MIN));
    grow(focus, usize::MAX);
    with_rows().for_each(|index| grow(index, FOCUS_LINES_MIN - 1));
    (0..TABLES).filter(|index| !is_brief && tables[*index].is_shown()).for_each(|index| grow(index, usize::MAX));
    heights
}

fn header(title: &str, sample: &Sample, columns: usize) -> Vec<Line> {
    let up = sample.nodes.iter().filter(|node| matches!(node.state.as_str(), "up" | "slow")).count();
    let title = Line::new(Style::Accent, title).and(Style::Plain, format!("  {up} of {} up  ", sample.nodes.len()));
    let style = match sample.verdict.as_str() {
        "ok" => Style::Good,
        "degraded" | "starting" => Style::Warning,
        _ => Style::Bad,
    };
    let verdict = format!("{}  ", sample.verdict.to_uppercase());
    let [first, second] = wrap(&sample.sentence, columns.saturating_sub(verdict.len()));
    vec![
        title.and(Style::Dim, &sample.source).and_right(Style::Dim, &sample.time.replace('T', " "), columns),
        totals(sample, columns),
        Line::new(style, verdict).and(Style::Plain, first),
        Line::new(Style::Plain, second),
    ]
}

fn totals(Sample { requests, history, .. }: &Sample, columns: usize) -> Line {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let highest = history.iter().copied().fold(1, u64::max);
    let bar = |rate: &u64| BARS[usize::try_from(rate.saturating_mul(7).div_ceil(highest)).unwrap_or(0)];
    let [p50, p99] = [requests.p50_us, requests.p99_us].map(|micros| micros.map_or("-".into(), latency));
    let errors = if requests.errors_s > 0 { Style::Bad } else { Style::Plain };
    Line::new(Style::Bold, format!("{} requests/s", print::count(requests.total_s())))
        .and(errors, format!("  {} errors/s", print::count(requests.errors_s)))
        .and(Style::Plain, format!("  p50 {p50}  p99 {p99}"))
        .and_right(Style::Dim, &history.iter().map(bar).collect::<String>(), columns)
}

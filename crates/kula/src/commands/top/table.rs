//! The tables of a sample: their cells, order and lines. Pure.

use super::{
    sample::{Account, Hints, Mailbox, Node, Sample, rounded},
    text::{Line, Style, cut},
    view::Order,
};
use crate::print;
use kula_operator::{
    by_number,
    load::{LoadReport, LoadView},
    usage::{StatementView, TableUsageView},
};
use kula_types::span::{in_words, micros_text};
use std::cmp::Reverse;
use unicode_width::UnicodeWidthStr;

/// A title, and the width with the gap beside it. Texts are aligned left and grow if there is room, numbers are aligned right.
#[derive(Clone, Copy)]
pub enum Column {
    Text(&'static str, usize),
    Number(&'static str, usize),
}
use Column::{Number, Text};

pub const TABLES: usize = 8;
/// Index of the table of mailboxes.
pub const MAILBOXES: usize = 3;
/// Index of the table of memory accounts.
const ACCOUNTS: usize = 7;
/// The number of tables that are always shown. The others are left out while they are empty.
pub const OF_NODES: usize = 4;
/// The columns of nodes, hints, tasks, mailboxes, clients, the schema's tables, statements, and memory accounts.
#[rustfmt::skip]
pub const COLUMNS: [&[Column]; TABLES] = [
    &[Text("NODE", 6), Text("STATE", 12), Number("GET/S", 6), Number("PUT/S", 7), Number("ERR/S", 7), Number("P50", 8),
        Number("P99", 8), Number("QUEUE", 7), Number("HINTS", 7), Number("DATA", 9)],
    &[Text("HINTS AT", 10), Text("FOR", 8), Number("COUNT", 6)],
    &[Text("TASKS AT", 10), Text("PROGRESS", 10)],
    &[Text("MAILBOX", 25), Text("NODE", 7), Number("DEPTH", 7), Number("IN/S", 7), Number("WAIT P99", 11),
        Number("BUSY", 7), Number("SHED", 7)],
    &[Text("CLIENT", 20), Text("ON", 16), Number("LOAD", 6), Number("REQ/S", 8), Number("WAIT", 8), Number("REFUSED/S", 11)],
    &[Text("TABLE", 16), Number("GET/S", 7), Number("P99", 8), Number("PUT/S", 7), Number("P99", 8), Number("DISK", 9),
        Number("TOMB/GET", 9), Number("HOT", 5), Number("LARGEST", 9)],
    &[Text("STATEMENT", 20), Number("RUNS/S", 8), Number("P99", 8), Number("LONGEST", 9), Number("MS/S", 8)],
    &[Text("MEMORY", 25), Text("NODE", 7), Number("HELD", 10), Number("MAX", 10), Number("FULL", 7), Number("REFUSED", 10)],
];
const WHEN_EMPTY: [&str; TABLES] =
    ["no nodes", "no hints", "no tasks", "no mailboxes", "no clients", "no tables", "no statements", "no accounts"];

struct Cell {
    text: String,
    /// Higher ranks come first, and equal ones in the order of their texts.
    rank: Option<u64>,
    style: Style,
}

pub struct Table {
    /// Index into `COLUMNS`.
    index: usize,
    order: Order,
    rows: Vec<Vec<Cell>>,
}

fn text(text: &str) -> Cell {
    Cell { text: text.into(), rank: None, style: Style::Plain }
}

fn number(value: Option<u64>, show: fn(u64) -> String) -> Cell {
    Cell { text: value.map_or("-".into(), show), rank: value, style: Style::Plain }
}

/// A count that should be 0.
fn trouble(value: Option<u64>, style: Style) -> Cell {
    Cell { style: if value > Some(0) { style } else { Style::Plain }, ..number(value, print::count) }
}

/// A latency in at most seven characters.
pub fn latency(micros: u64) -> String {
    if micros < 100_000 || (1_000_000..100_000_000).contains(&micros) {
        micros_text(micros)
    } else {
        in_words(micros / 1_000, " ")
    }
}

fn state(node: &Node) -> Cell {
    let (text, rank, style) = match (node.state.as_str(), node.stage.as_deref()) {
        ("up", Some(stage @ ("starting" | "stopping"))) | (stage @ ("starting" | "joining" | "slow"), _) => {
            (stage.into(), 1, Style::Warning)
        }
        ("up", _) if node.is_silent => ("up, silent".into(), 1, Style::Warning),
        ("up", _) => ("up".into(), 0, Style::Good),
        (state, _) if node.since_ms < 1_000 => (state.into(), 2, Style::Bad),
        (state, _) => (format!("{state} {}", in_words(node.since_ms, "")), 2, Style::Bad),
    };
    Cell { text, rank: Some(rank), style }
}

fn node_row(node: &Node) -> Vec<Cell> {
    let rates = node.requests;
    vec![
        text(&node.name),
        state(node),
        number(rates.map(|rates| rates.reads_s), print::count),
        number(rates.map(|rates| rates.writes_s), print::count),
        trouble(rates.map(|rates| rates.errors_s), Style::Bad),
        number(rates.and_then(|rates| rates.p50_us), latency),
        number(rates.and_then(|rates| rates.p99_us), latency),
        number(node.mailboxes.iter().map(|mailbox| mailbox.depth).max(), print::count),
        trouble(node.hints, Style::Warning),
        number(node.load_bytes, print::bytes),
    ]
}

fn mailbox_row(node: &Node, mailbox: &Mailbox) -> Vec<Cell> {
    vec![
        text(&mailbox.path),
        text(&node.name),
        number(Some(mailbox.depth), print::count),
        number(Some(rounded(mailbox.in_s)), print::count),
        number(Some(mailbox.wait_us.p99), latency),
        number(Some(rounded(mailbox.busy * 1e4)), |hundredths| format!("{}%", hundredths / 100)),
        trouble(Some(mailbox.shed), Style::Bad),
    ]
}

fn account_row(node: &Node, account: &Account) -> Vec<Cell> {
    vec![
        text(&account.name),
        text(&node.name),
        number(Some(account.held_bytes), print::bytes),
        number(Some(account.max_bytes), print::bytes),
        number(account.held_bytes.saturating_mul(100).checked_div(account.max_bytes), |percent| format!("{percent}%")),
        trouble(Some(account.refused), Style::Bad),
    ]
}

/// The rows that one node adds to each table.
fn rows_of(node: &Node) -> [Vec<Vec<Cell>>; OF_NODES] {
    let hints = |hints: &Hints| vec![text(&node.name), text(&hints.target), number(Some(hints.count), print::count)];
    [
        vec![node_row(node)],
        node.hints_to.iter().flatten().map(hints).collect(),
        node.tasks.iter().map(|task| vec![text(&node.name), text(task)]).collect(),
        node.mailboxes.iter().map(|mailbox| mailbox_row(node, mailbox)).collect(),
    ]
}

fn table_row(it: &TableUsageView) -> Vec<Cell> {
    vec![
        text(&it.table),
        number(Some(rounded(it.reads.per_second)), print::count),
        number(it.reads.p99_us, latency),
        number(Some(rounded(it.writes.per_second)), print::count),
        number(it.writes.p99_us, latency),
        number(Some(it.stored.disk_bytes), print::bytes),
        number(Some(rounded(it.tombstones_per_read)), print::count),
        number(it.hottest.first().map(|key| rounded(key.amount)), |percent| format!("{percent}%")),
        number(it.largest.first().map(|key| key.amount), print::bytes),
    ]
}

fn load_row(client: &str, table: &str, it: &LoadView) -> Vec<Cell> {
    vec![
        text(client),
        text(table),
        number(Some(rounded(it.load_percent * 100.0)), |hundredths| format!("{}%", (hundredths + 50) / 100)),
        number(Some(rounded(it.per_second)), print::count),
        number(Some(rounded(it.wait_us)), latency),
        trouble(Some(rounded(it.refused_per_second.ceil())), Style::Bad),
    ]
}

/// The clients, and the sums of the roles and tables that have several of them.
fn load_rows(LoadReport { clients, roles, tables, .. }: &LoadReport) -> Vec<Vec<Cell>> {
    let has_several = |is_part: &dyn Fn(&LoadView) -> bool| clients.iter().filter(|it| is_part(it)).count() != 1;
    let roles = roles.iter().filter(|role| has_several(&|it| it.role == role.role));
    let tables = tables.iter().filter(|table| has_several(&|it| it.table == table.table));
    let row = |it: &LoadView| {
        let client = match (&it.role, it.address) {
            (Some(role), Some(address)) => format!("{role} {address}"),
            (Some(role), None) => format!("{role} (all)"),
            (None, Some(address)) => address.to_string(),
            (None, None) => "(all)".into(),
        };
        load_row(&client, it.table.as_deref().unwrap_or(if it.address.is_some() { "-" } else { "(all)" }), it)
    };
    clients.iter().chain(roles).chain(tables).map(row).collect()
}

fn statement_row(StatementView { text: statement, executions }: &StatementView) -> Vec<Cell> {
    vec![
        text(statement),
        number(Some(rounded(executions.per_second)), print::count),
        number(executions.p99_us, latency),
        number(executions.max_us, latency),
        number(Some(rounded(executions.concurrency * 1e3)), print::count),
    ]
}

/// The tables, with the rows that contain `filter` or whose node's data centre or rack does.
pub fn tables(sample: &Sample, orders: [Order; TABLES], filter: &str) -> [Table; TABLES] {
    let mut tables: [Table; TABLES] =
        std::array::from_fn(|index| Table { index, order: orders[index], rows: Vec::new() });
    let filter = filter.to_lowercase();
    let matches = |text: &str| text.to_lowercase().contains(&filter);
    for node in &sample.nodes {
        let is_wanted =
            |row: &Vec<Cell>| matches(&node.dc) || matches(&node.rack) || row.iter().any(|cell| matches(&cell.text));
        for (table, rows) in tables.iter_mut().zip(rows_of(node)) {
            table.rows.extend(rows.into_iter().filter(is_wanted));
        }
        tables[ACCOUNTS].rows.extend(node.accounts.iter().map(|account| account_row(node, account)).filter(is_wanted));
    }
    let of_clients = sample.load.iter().flat_map(load_rows);
    tables[OF_NODES].rows.extend(of_clients.filter(|row| matches(&row[0].text) || matches(&row[1].text)));
    if let Some(usage) = &sample.usage {
        let rows: [Vec<_>; 2] =
            [usage.tables.iter().map(table_row).collect(), usage.costliest.iter().map(statement_row).collect()];
        for (table, rows) in tables[OF_NODES + 1..].iter_mut().zip(rows) {
            table.rows.extend(rows.into_iter().filter(|row| matches(&row[0].text)));
        }
    }
    for Table { order, rows, .. } in &mut tables {
        rows.sort_by_cached_key(|row| (Reverse(row[order.column].rank), by_number(&row[order.column].text)));
        if order.is_reversed {
            rows.reverse();
        }
    }
    tables
}

impl Table {
    pub fn is_shown(&self) -> bool {
        self.index < OF_NODES || !self.rows.is_empty()
    }

    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// At most `height` lines: the titles, the rows up to and beyond the cursor, and a count if some do not fit.
    pub fn lines(&self, columns: usize, height: usize, cursor: Option<usize>) -> Vec<Line> {
        let marker = |is_at| Line::new(Style::Accent, if is_at { ">" } else { " " });
        if self.rows.is_empty() {
            return vec![marker(cursor.is_some()).and(Style::Dim, WHEN_EMPTY[self.index]); height.min(1)];
        }
        let (count, widths) = (self.rows.len(), self.widths(columns));
        let shown = if count < height { count } else { height.saturating_sub(2).max(1) };
        let cursor = cursor.map(|cursor| cursor.min(count - 1));
        let first = cursor.unwrap_or(0).saturating_sub(shown / 2).min(count - shown);
        let mut lines = vec![self.line(marker(false), &self.titles(), &widths)];
        lines.extend((first..first + shown).map(|at| self.line(marker(cursor == Some(at)), &self.rows[at], &widths)));
        lines.extend(
            (shown < count).then(|| Line::new(Style::Dim, format!(" {}-{} of {count}", first + 1, first + shown))),
        );
        lines.truncate(height);
        lines
    }

    fn titles(&self) -> Vec<Cell> {
        let title = |(at, column): (usize, &Column)| {
            let (Text(title, _) | Number(title, _)) = column;
            let arrow = if matches!(column, Number(..)) == self.order.is_reversed { "↑" } else { "↓" };
            let arrow = if at == self.order.column { arrow } else { "" };
            Cell { text: format!("{title}{arrow}"), rank: None, style: Style::Bold }
        };
        COLUMNS[self.index].iter().enumerate().map(title).collect()
    }

    /// The widths of the columns that fit. Long names push out the last columns, because cut names may look alike.
    fn widths(&self, columns: usize) -> Vec<usize> {
        let mut left = columns.saturating_sub(1);
        let width = |(at, column): (usize, &Column)| {
            let width = match *column {
                Text(_, least) => {
                    self.rows.iter().map(|row| row[at].text.width() + 1).fold(least, usize::max).min(columns / 2)
                }
                Number(_, width) => width,
            };
            left = left.checked_sub(width)?;
            Some(width)
        };
        COLUMNS[self.index].iter().enumerate().map_while(width).collect()
    }

    fn line(&self, start: Line, cells: &[Cell], widths: &[usize]) -> Line {
        cells.iter().zip(COLUMNS[self.index]).zip(widths).fold(start, |line, ((cell, column), &width)| match column {
            Text(..) => line.and(cell.style, format!("{:width$}", cut(&cell.text, width.saturating_sub(1)))),
            Number(..) => line.and(cell.style, format!("{:>width$}", cell.text)),
        })
    }
}

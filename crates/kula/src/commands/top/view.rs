//! The view that a person has chosen, and how keys change it. Pure.

use super::{
    limits::FILTER_CHARS_MAX,
    sample::Sample,
    table::{COLUMNS, TABLES, tables},
};
use crossterm::event::KeyCode;

/// Rows that Page Up and Page Down move.
const PAGE_ROWS: usize = 10;

#[derive(Clone, Copy, Debug)]
pub struct Order {
    pub column: usize,
    pub is_reversed: bool,
}

#[derive(Clone, Debug)]
pub struct View {
    /// Index of the table that keys act on.
    pub focus: usize,
    /// The marked row of that table.
    pub cursor: usize,
    pub orders: [Order; TABLES],
    pub filter: String,
    /// Whether keys go into the filter.
    pub is_typing: bool,
    /// Whether mailboxes and empty tables are left out.
    pub is_brief: bool,
}

impl Default for View {
    /// Nodes and tasks by name, hints by count, mailboxes by waiting time, clients by load, tables by reads, statements by time.
    fn default() -> Self {
        let orders = [0, 2, 0, 4, 2, 1, 4, 5].map(|column| Order { column, is_reversed: false });
        View { focus: 0, cursor: 0, orders, filter: String::new(), is_typing: false, is_brief: false }
    }
}

impl View {
    /// Obeys a key. Returns the key if it is not one of the view's.
    pub fn press(&mut self, key: KeyCode, sample: &Sample) -> Option<KeyCode> {
        let (order, columns) = (&mut self.orders[self.focus], COLUMNS[self.focus].len());
        let cursor = std::mem::take(&mut self.cursor);
        match key {
            KeyCode::Char(character) if self.is_typing => {
                self.filter.extend((self.filter.chars().count() < FILTER_CHARS_MAX).then_some(character));
            }
            KeyCode::Backspace if self.is_typing => _ = self.filter.pop(),
            KeyCode::Enter if self.is_typing => self.is_typing = false,
            KeyCode::Char('/') | KeyCode::Esc => (self.filter, self.is_typing) = (String::new(), key != KeyCode::Esc),
            KeyCode::Char('s') => *order = Order { column: (order.column + 1) % columns, is_reversed: false },
            KeyCode::Char('S') => *order = Order { column: (order.column + columns - 1) % columns, is_reversed: false },
            KeyCode::Char('r') => order.is_reversed = !order.is_reversed,
            KeyCode::Tab | KeyCode::BackTab => {
                let (tables, step) =
                    (tables(sample, self.orders, ""), if key == KeyCode::Tab { 1 } else { TABLES - 1 });
                let mut others = (1..TABLES).map(|steps| (self.focus + steps * step) % TABLES);
                self.focus = others.find(|index| tables[*index].is_shown()).unwrap_or(0);
            }
            KeyCode::Up => self.cursor = cursor.saturating_sub(1),
            KeyCode::Down => self.cursor = cursor + 1,
            KeyCode::PageUp => self.cursor = cursor.saturating_sub(PAGE_ROWS),
            KeyCode::PageDown => self.cursor = cursor + PAGE_ROWS,
            KeyCode::Home => self.cursor = 0,
            KeyCode::End => self.cursor = usize::MAX,
            _ => {
                self.cursor = cursor;
                return Some(key);
            }
        }
        let rows = tables(sample, self.orders, &self.filter)[self.focus].row_count();
        self.cursor = self.cursor.min(rows.saturating_sub(1));
        None
    }
}

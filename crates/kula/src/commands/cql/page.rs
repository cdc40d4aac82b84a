//! Pages of rows as a table, upright, or as JSON. Pure.
//!
//! Any writer of the table chooses the values, so no control character in them may reach a terminal.

use super::setting::Expand;
use kula_cql::protocol::{Column, Rows};
use kula_values::{Native, Type, ValueError, to_json, to_text};
use serde_json::Value;
use std::fmt::Write;
use unicode_width::UnicodeWidthStr;

/// Writes the pages of one result.
pub struct Printer {
    expand: Expand,
    /// Columns of the terminal.
    width: usize,
    /// Number of rows of the pages so far.
    pub rows: u64,
}

impl Printer {
    pub fn new(expand: Expand, width: usize) -> Self {
        Printer { expand, width, rows: 0 }
    }

    /// The lines of a page for people. Once a page was too wide for a table, all later ones are upright too.
    pub fn lines(&mut self, page: &Rows) -> Result<String, ValueError> {
        let columns = &page.metadata.columns;
        let names: Vec<String> = columns.iter().map(|column| escaped(&column.name)).collect();
        let cell = |(value, column): (Option<&[u8]>, &Column)| match value {
            Some(value) => to_text(&column.ty, value).map(|text| escaped(&text)),
            None => Ok("null".into()),
        };
        let row = |row: Vec<_>| row.into_iter().zip(columns.iter()).map(cell).collect();
        let rows: Vec<Vec<String>> = page.iter().map(row).collect::<Result<_, _>>()?;
        let widest = |at: usize| rows.iter().chain([&names]).map(|row| row[at].width()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..names.len()).map(widest).collect();
        if self.expand == Expand::Auto && widths.iter().map(|width| width + 3).sum::<usize>() > self.width {
            self.expand = Expand::On;
        }
        let lines = match self.expand {
            Expand::On => upright(&names, &rows, self.rows + 1),
            Expand::Auto | Expand::Off => table(&names, &rows, &widths, columns),
        };
        self.rows += rows.len() as u64;
        Ok(lines)
    }
}

fn table(names: &[String], rows: &[Vec<String>], widths: &[usize], columns: &[Column]) -> String {
    let line = |cells: &[String]| {
        let padded = |at: usize| {
            let (cell, blanks) = (&cells[at], " ".repeat(widths[at] - cells[at].width()));
            match (is_number(&columns[at].ty), at + 1 == cells.len()) {
                (true, _) => format!(" {blanks}{cell}"),
                (false, true) => format!(" {cell}"),
                (false, false) => format!(" {cell}{blanks}"),
            }
        };
        (0..cells.len()).map(padded).collect::<Vec<_>>().join(" |") + "\n"
    };
    let rule = widths.iter().map(|width| "-".repeat(width + 2)).collect::<Vec<_>>().join("+") + "\n";
    [line(names), rule].into_iter().chain(rows.iter().map(|row| line(row))).collect()
}

fn upright(names: &[String], rows: &[Vec<String>], first_number: u64) -> String {
    let width = names.iter().map(|name| name.width()).max().unwrap_or(0);
    let mut lines = String::new();
    for (number, row) in (first_number..).zip(rows) {
        lines.push_str(&format!("-- row {number}\n"));
        for (name, cell) in names.iter().zip(row) {
            lines.extend([" ", name, &" ".repeat(width - name.width()), " | ", cell, "\n"]);
        }
    }
    lines
}

fn is_number(ty: &Type) -> bool {
    use Native::{Bigint, Counter, Decimal, Double, Float, Int, Smallint, Tinyint, Varint};
    matches!(ty, Type::Native(Bigint | Counter | Decimal | Double | Float | Int | Smallint | Tinyint | Varint))
}

/// One JSON object a row, each on a line, with the columns in their order.
pub fn json_lines(page: &Rows) -> Result<String, ValueError> {
    let mut lines = String::new();
    for row in page.iter() {
        let member = |(value, column): (Option<&[u8]>, &Column)| {
            let value = value.map_or(Ok(Value::Null), |value| to_json(&column.ty, value))?;
            Ok(format!("{}:{value}", Value::from(column.name.as_str())))
        };
        let members: Vec<_> = row.into_iter().zip(&*page.metadata.columns).map(member).collect::<Result<_, _>>()?;
        lines.push('{');
        // JSON's own escapes leave some controls as they are. These stand within strings only.
        for letter in members.join(",").chars() {
            if is_unsafe(letter) {
                write!(lines, "\\u{:04x}", u32::from(letter)).ok();
            } else {
                lines.push(letter);
            }
        }
        lines.push_str("}\n");
    }
    Ok(lines)
}

/// The statements that a `DESCRIBE` answers, ready to be run again; `None` for any other result.
pub fn definitions(page: &Rows, is_terminal: bool) -> Option<String> {
    let is_statement = |column: &Column| &*column.table == "describe" && column.name == "create_statement";
    let at = page.metadata.columns.iter().position(is_statement)?;
    let statement = |row: Vec<Option<&[u8]>>| {
        let text = String::from_utf8_lossy(row[at].unwrap_or_default());
        let shown = if is_terminal { escaped_lines(&text) } else { text.into() };
        shown + "\n\n"
    };
    Some(page.iter().map(statement).collect())
}

/// As `escaped`, but line feeds stay.
pub fn escaped_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(escaped)).join("\n")
}

/// A text on one line, with its control characters as `\n`, `\t`, `\x1b` and the like.
pub fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\n' | '\r' | '\t' => shown.extend(letter.escape_default()),
            _ if letter.is_control() => shown.push_str(&format!("\\x{:02x}", u32::from(letter))),
            _ if is_unsafe(letter) => shown.extend(letter.escape_unicode()),
            _ => shown.push(letter),
        }
    }
    shown
}

/// Whether a character commands a terminal, or turns the direction of the text behind it.
fn is_unsafe(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_cql::protocol::{RowsMetadata, RowsWriter};

    fn page(rows: &[(&str, Option<i32>)]) -> Rows {
        let column = |name: &str, ty| Column { keyspace: "k".into(), table: "t".into(), name: name.into(), ty };
        let columns = [column("item", Type::TEXT), column("count", Native::Int.into())];
        let mut page = RowsWriter::new(RowsMetadata::new(columns.into()));
        for (item, count) in rows {
            page.push(Some(item.as_bytes()));
            page.push(count.map(i32::to_be_bytes).as_ref().map(|bytes| &bytes[..]));
        }
        page.finish(None)
    }

    #[test]
    fn rows_stand_in_a_table_until_they_are_too_wide() {
        let mut printer = Printer::new(Expand::Auto, 20);
        let mut lines = |rows| printer.lines(&page(rows)).unwrap();
        let table = " item   | count\n--------+-------\n 牛乳瓶 |     3\n tea    |  null\n";
        assert_eq!(lines(&[("牛乳瓶", Some(3)), ("tea", None)]), table);
        assert_eq!(lines(&[("a rather long name", Some(1))]), "-- row 3\n item  | a rather long name\n count | 1\n");
        assert_eq!(lines(&[("a", Some(2))]), "-- row 4\n item  | a\n count | 2\n");
    }

    #[test]
    fn no_control_character_of_a_value_is_printed() {
        let item = "a\n\x1b[2J\u{9b}\u{202e}";
        let page = page(&[(item, None)]);
        let lines = Printer::new(Expand::On, 80).lines(&page).unwrap();
        assert_eq!(lines, "-- row 1\n item  | a\\n\\x1b[2J\\x9b\\u{202e}\n count | null\n");
        let json = json_lines(&page).unwrap();
        assert_eq!(json, "{\"item\":\"a\\n\\u001b[2J\\u009b\\u202e\",\"count\":null}\n");
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["item"], item);
    }
}

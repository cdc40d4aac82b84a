//! A search of this node's files, one page at a time. The node keeps no state between pages.

use crate::{Place, limits};
use kula_disk::{Access, Disk, DiskError, File};
use kula_types::Timestamp;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, fmt, str::FromStr};

/// The lines that have all given properties.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// `KEYSPACE.TABLE`, or `KEYSPACE.*`.
    pub table: Option<String>,
    pub role: Option<String>,
    /// The first time that is included.
    pub since: Option<Timestamp>,
    /// The first time that is not.
    pub until: Option<Timestamp>,
}

/// The question for one page. Its bytes go between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub filter: Filter,
    /// None for the first page.
    pub after: Option<Cursor>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Position {
    file: u64,
    offset: u64,
}

/// The start of the next page, and the end of the files at the first one. Without the end, a search could chase the writer for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    at: Position,
    end: Position,
}

#[derive(Debug, Default)]
pub struct Page {
    /// Objects of JSON with commas between them, as the files have them.
    lines: Vec<u8>,
    next: Option<Cursor>,
    /// The first reason why lines may be missing.
    lacks: Option<String>,
}

/// The members of a line that a filter looks at.
#[derive(Deserialize)]
struct Line<'a> {
    time: &'a str,
    #[serde(borrow)]
    role: Option<Text<'a>>,
    #[serde(borrow)]
    tables: Vec<Text<'a>>,
    #[serde(borrow)]
    attempt: Option<Attempt<'a>>,
}

#[derive(Deserialize)]
struct Attempt<'a> {
    #[serde(borrow)]
    tables: Vec<Text<'a>>,
}

/// Serde borrows a `Cow` only where it is a field itself.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Times as the lines have them, whose texts sort as the times do.
struct Times {
    since: Option<String>,
    until: Option<String>,
}

struct Scan<'a> {
    filter: &'a Filter,
    times: Times,
    page: Page,
    buffer: Vec<u8>,
    scanned_bytes: u64,
}

impl Filter {
    /// Whether a text can be `Filter::table`.
    pub fn is_table(text: &str) -> bool {
        let is_name = |name: &str| (1..=limits::NAME_CHARS_MAX).contains(&name.len()) && !name.contains(['.', '*']);
        text.split_once('.').is_some_and(|(keyspace, table)| is_name(keyspace) && (table == "*" || is_name(table)))
    }

    fn times(&self, slack: std::time::Duration) -> Times {
        Times {
            since: self.since.map(|time| time.saturating_sub(slack).to_rfc3339()),
            until: self.until.map(|time| time.saturating_add(slack).to_rfc3339()),
        }
    }

    fn has_subject_of(&self, line: &Line<'_>) -> bool {
        let mut tables = line.tables.iter().chain(line.attempt.iter().flat_map(|attempt| &attempt.tables));
        self.role.as_deref().is_none_or(|wanted| line.role.as_ref().is_some_and(|role| role.0 == wanted))
            && self.table.as_deref().is_none_or(|wanted| tables.any(|table| overlap(&table.0, wanted)))
    }
}

/// Whether two names, of which either may have a `*`, have a table in common.
fn overlap(named: &str, wanted: &str) -> bool {
    match (named.split_once('.'), wanted.split_once('.')) {
        (Some((keyspace, table)), Some((wanted_keyspace, wanted_table))) => {
            keyspace == wanted_keyspace && (table == wanted_table || table == "*" || wanted_table == "*")
        }
        _ => named == "*",
    }
}

impl Times {
    fn is_early(&self, time: &str) -> bool {
        self.since.as_deref().is_some_and(|since| time < since)
    }

    fn is_late(&self, time: &str) -> bool {
        self.until.as_deref().is_some_and(|until| time >= until)
    }
}

impl Page {
    /// The page as `{"lines","next","lacks"}`.
    pub fn json(&self) -> Vec<u8> {
        let [next, lacks] = [self.next.map(|next| next.to_string()), self.lacks.clone()].map(serde_json::Value::from);
        [b"{\"lines\":[", &self.lines[..], format!("],\"next\":{next},\"lacks\":{lacks}}}").as_bytes()].concat()
    }

    pub(crate) fn lack(&mut self, why: impl FnOnce() -> String) {
        self.lacks.get_or_insert_with(why);
    }
}

/// Reads one page of a node's files.
pub(crate) fn page(place: &Place, node: &str, search: &Search) -> Page {
    let (filter, buffer) = (&search.filter, vec![0; limits::READ_BYTES]);
    let mut scan =
        Scan { filter, times: filter.times(Default::default()), page: Page::default(), buffer, scanned_bytes: 0 };
    if let Err(error) = (place.open)().and_then(|disk| scan.files(&*disk, place, node, search.after)) {
        scan.page.lack(|| format!("{} cannot be read: {error}", place.path().display()));
    }
    scan.page
}

impl Scan<'_> {
    fn files(&mut self, disk: &dyn Disk, place: &Place, node: &str, after: Option<Cursor>) -> Result<(), DiskError> {
        let numbers = match place.numbers(disk, node) {
            Err(error) if error.is_not_found() => Vec::new(),
            numbers => numbers?,
        };
        let open = |number| disk.open(&place.name(node, number), Access::Read);
        let Cursor { at, end } = match (after, numbers.last().zip(numbers.first())) {
            (Some(cursor), _) => cursor,
            (None, Some((&oldest, &newest))) => {
                // A file that cannot be opened is reported when its turn comes.
                let end = Position { file: newest, offset: open(newest).and_then(|file| file.len()).unwrap_or(0) };
                Cursor { at: Position { file: oldest, offset: 0 }, end }
            }
            (None, None) => return Ok(()),
        };
        if !numbers.contains(&at.file) {
            self.page.lack(|| format!("{} was deleted or moved during the search", place.name(node, at.file)));
        }
        for number in numbers.into_iter().rev().filter(|number| (at.file..=end.file).contains(number)) {
            let from = if number == at.file { at.offset } else { 0 };
            let to = if number == end.file { end.offset } else { u64::MAX };
            let rest =
                if self.is_full() { Ok(Some(from)) } else { open(number).and_then(|file| self.file(&*file, from, to)) };
            match rest {
                Ok(None) => {}
                Ok(Some(offset)) => {
                    self.page.next = Some(Cursor { at: Position { file: number, offset }, end });
                    break;
                }
                Err(error) => self.page.lack(|| error.to_string()),
            }
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.page.lines.len() >= limits::PAGE_BYTES || self.scanned_bytes >= limits::PAGE_SCAN_BYTES
    }

    /// Returns the offset at which the next page goes on, or None at the end of the file.
    fn file(&mut self, file: &dyn File, mut from: u64, to: u64) -> Result<Option<u64>, DiskError> {
        let to = to.min(file.len()?);
        // Opening costs time too, and a node that often starts has many short files.
        self.scanned_bytes += 2 * EDGE_BYTES as u64;
        if from == 0 && self.is_outside_times(file, to)? {
            return Ok(None);
        }
        while from < to {
            let bytes = self.read(file, from, to, limits::READ_BYTES)?;
            let Some(last) = self.buffer[..bytes].iter().rposition(|byte| *byte == b'\n') else {
                // Half a line at the end is being written, or was cut by a crash.
                if bytes < limits::READ_BYTES {
                    break;
                }
                self.page.lack(|| format!("{} has an overlong line at byte {from}", file.name()));
                (from, self.scanned_bytes) = (from + bytes as u64, self.scanned_bytes + bytes as u64);
                if self.is_full() {
                    return Ok(Some(from));
                }
                continue;
            };
            for text in self.buffer[..last].split(|byte| *byte == b'\n') {
                if self.is_full() {
                    return Ok(Some(from));
                }
                match str::from_utf8(text).ok().and_then(|text| serde_json::from_str::<Line<'_>>(text).ok()) {
                    Some(line) if self.times.is_early(line.time) || self.times.is_late(line.time) => {}
                    Some(line) if self.filter.has_subject_of(&line) => {
                        self.page.lines.extend((!self.page.lines.is_empty()).then_some(b','));
                        self.page.lines.extend_from_slice(text);
                    }
                    Some(_) => {}
                    None => self.page.lack(|| format!("{} has a damaged line at byte {from}", file.name())),
                }
                (from, self.scanned_bytes) = (from + text.len() as u64 + 1, self.scanned_bytes + text.len() as u64 + 1);
            }
        }
        Ok(None)
    }

    fn read(&mut self, file: &dyn File, from: u64, to: u64, bytes_max: usize) -> Result<usize, DiskError> {
        let wanted = usize::try_from(to - from).unwrap_or(usize::MAX).min(bytes_max);
        file.read_at(&mut self.buffer[..wanted], from)
    }

    /// Whether the first and the last line show that the file has none of the wanted times.
    fn is_outside_times(&mut self, file: &dyn File, length: u64) -> Result<bool, DiskError> {
        let times = self.filter.times(limits::TIME_SLACK);
        let time = |text: Option<&[u8]>| Some(serde_json::from_slice::<Line<'_>>(text?).ok()?.time.to_owned());
        let bytes = self.read(file, 0, length, EDGE_BYTES)?;
        let first = time(self.buffer[..bytes].split(|byte| *byte == b'\n').next());
        let bytes = self.read(file, length.saturating_sub(EDGE_BYTES as u64), length, EDGE_BYTES)?;
        let last = time(self.buffer[..bytes].rsplit(|byte| *byte == b'\n').nth(1));
        Ok(first.zip(last).is_some_and(|(first, last)| {
            (times.is_early(&first) && times.is_early(&last)) || (times.is_late(&first) && times.is_late(&last))
        }))
    }
}

/// Bytes at either end of a file in which its first and last line are looked for. A longer line makes the search read the file.
const EDGE_BYTES: usize = 32 << 10;

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.at.file, self.at.offset, self.end.file, self.end.offset)
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        let numbers: Vec<u64> = text.splitn(4, '-').map(str::parse).collect::<Result<_, _>>().map_err(drop)?;
        let [file, offset, end_file, end_offset] = numbers.try_into().map_err(drop)?;
        let (at, end) = (Position { file, offset }, Position { file: end_file, offset: end_offset });
        if at <= end { Ok(Cursor { at, end }) } else { Err(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Files;
    use kula_disk::SimDisk;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn time(second: i64) -> Timestamp {
        Timestamp::from_micros(second * 1_000_000).unwrap()
    }

    fn write(files: &mut Files, numbers: std::ops::Range<i64>) {
        for number in numbers {
            let (role, table) = (
                ["ann", "bob"][usize::try_from(number % 2).unwrap()],
                ["a.t", "a.u", "a.*", "*", "b.t"][usize::try_from(number % 5).unwrap()],
            );
            let mut line = json!({"number": number, "time": time(number).to_rfc3339(), "role": role, "tables": [table], "statement": "s".repeat(400)});
            if number % 3 == 0 {
                line["attempt"] = json!({ "tables": std::mem::replace(&mut line["tables"], json!([])) });
            }
            files.add(format!("{line}\n").as_bytes());
            files.write().and_then(|()| files.sync()).unwrap();
        }
    }

    /// The numbers of all lines, and what the pages lack.
    fn all(place: &Place, filter: Filter, mut between_pages: impl FnMut()) -> (Vec<i64>, Vec<String>) {
        let (mut search, mut numbers, mut lacks) = (Search { filter, after: None }, Vec::new(), Vec::new());
        loop {
            let page: Value = serde_json::from_slice(&page(place, "n1", &search).json()).unwrap();
            numbers.extend(page["lines"].as_array().unwrap().iter().map(|line| line["number"].as_i64().unwrap()));
            lacks.extend(page["lacks"].as_str().map(str::to_owned));
            let Some(next) = page["next"].as_str() else { return (numbers, lacks) };
            search.after = Some(next.parse().unwrap());
            between_pages();
        }
    }

    #[test]
    fn pages_give_each_wanted_line_once_and_end_although_lines_arrive() {
        let disk = SimDisk::new(1);
        let place = Place::with_data(Arc::new(disk.clone()));
        assert_eq!(all(&place, Filter::default(), || ()), (vec![], vec![]));
        let mut files = Files::new(place.clone(), "n1".into(), 6 << 20, 1);
        write(&mut files, 0..3_000);
        assert!(disk.files().len() > 2);
        let filter = Filter {
            table: Some("a.t".into()),
            role: Some("ann".into()),
            since: Some(time(1_000)),
            until: Some(time(2_000)),
        };
        let wanted = Vec::from_iter((1_000..2_000).filter(|it| it % 2 == 0 && [0, 2, 3].contains(&(it % 5))));
        assert_eq!(all(&place, filter, || ()), (wanted, vec![]));
        assert_eq!(
            all(&place, Filter::default(), || write(&mut files, 3_000..3_020)),
            (Vec::from_iter(0..3_000), vec![])
        );

        let (numbers, lacks) = all(&place, Filter::default(), || drop(disk.unlink(&place.name("n1", 1))));
        assert!(numbers.contains(&2_999) && lacks[0].contains("deleted or moved"), "{lacks:?}");
    }

    #[test]
    fn a_damaged_line_is_told_and_half_a_last_line_is_not() {
        let place = Place::with_data(Arc::new(SimDisk::new(1)));
        let mut files = Files::new(place.clone(), "n1".into(), 6 << 20, 1);
        write(&mut files, 0..2);
        files.add(b"{\"numb");
        files.write().unwrap();
        assert_eq!(all(&place, Filter::default(), || ()), (vec![0, 1], vec![]));
        write(&mut files, 2..4);
        let (numbers, lacks) = all(&place, Filter::default(), || ());
        assert!(numbers == [0, 1, 3] && lacks[0].contains("damaged line"), "{numbers:?} {lacks:?}");
    }
}

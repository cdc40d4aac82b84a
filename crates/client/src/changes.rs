//! The change feed of a table, which resumes from its last mark through any node (`docs/develop/changes.md`).

use crate::{
    ClientError, Problem, Table,
    http::{Stream, innermost},
    limits::{EVENT_BYTES_MAX, FEED_FRUITLESS_MAX, FEED_RETRY_AFTER, FEED_SILENCE_MAX},
    machine::{Address, Applied, Kind, Subject},
};
use bytes::BytesMut;
use http_body_util::BodyExt;
use serde_json::Value;
use std::ops::RangeInclusive;

/// The part of a table that a feed covers, and where it begins. By default it has all changes from now on.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChangeOptions {
    /// The cursor of a mark, after which the feed resumes.
    pub cursor: Option<String>,
    /// Whether a feed without a cursor begins with all rows of the table.
    pub has_snapshot: bool,
    /// Whether the events are the writes themselves, and not rows.
    pub shows_writes: bool,
    pub tokens: Option<RangeInclusive<i64>>,
    /// Whether only the data centre of the client's addresses is asked.
    pub is_local: bool,
    /// Whether the feed ends once it has every write from before its start.
    pub is_once: bool,
    /// Whether a row that cannot be shown gives an `unreadable` event. Otherwise it ends the feed with the problem K0432.
    pub skips_unreadable: bool,
}

/// One event of a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The kind of the event, such as `upsert`, `delete` or `mark`.
    pub op: String,
    /// The whole event.
    pub event: Value,
}

impl Change {
    /// The cursor of a mark. Store it together with the effects of all events before.
    pub fn cursor(&self) -> Option<&str> {
        self.event["cursor"].as_str().filter(|_| self.op == "mark")
    }
}

pub struct Changes {
    table: Table,
    options: ChangeOptions,
    stream: Option<(Address, Stream)>,
    /// Bytes of the stream that are no event yet, and how many of them are known to have no line break.
    buffer: BytesMut,
    searched: usize,
    /// Stalled marks in a row.
    stalled_marks: u32,
    /// Streams that have broken since the last new cursor.
    fruitless: u32,
    has_begun: bool,
    has_ended: bool,
}

impl Table {
    /// The changes of this table, which needs `cdc = true`. Nothing is sent before the first `next`.
    pub fn changes(&self, options: ChangeOptions) -> Changes {
        Changes {
            table: self.clone(),
            options,
            stream: None,
            buffer: BytesMut::new(),
            searched: 0,
            stalled_marks: 0,
            fruitless: 0,
            has_begun: false,
            has_ended: false,
        }
    }
}

impl Changes {
    /// The next event; None after `drop`, and at the end of a feed that `is_once`.
    ///
    /// A feed that has begun is opened again after each failure that may pass, and `Options::on_retry` hears of it. The events
    /// since the last mark then come again, after a `schema` event. A gap is the problem K0431.
    pub async fn next(&mut self) -> Result<Option<Change>, ClientError> {
        let mut attempts = 0;
        while !self.has_ended {
            let error = match self.read().await {
                Ok(change) if change.op == "end" => break,
                Ok(change) => {
                    self.note(&change);
                    return Ok(Some(change));
                }
                Err(error) => error,
            };
            attempts += 1;
            self.leave_stream();
            let may_pass = match &error {
                ClientError::Problem(problem) => matches!(problem.status, 429 | 503 | 504),
                error => matches!(error, ClientError::Unanswered { .. }),
            };
            if !may_pass || (!self.has_begun && attempts >= crate::limits::ATTEMPTS_MAX) {
                return Err(error);
            }
            self.table.client.tell_retry(error);
            tokio::time::sleep(FEED_RETRY_AFTER).await;
        }
        (self.stream, self.has_ended) = (None, true);
        Ok(None)
    }

    /// Keeps a mark's cursor. Leaves a node whose feed stands still, because it may be cut off from its peers.
    fn note(&mut self, change: &Change) {
        if let Some(cursor) = change.cursor().filter(|cursor| self.options.cursor.as_deref() != Some(cursor)) {
            (self.options.cursor, self.fruitless) = (Some(cursor.to_owned()), 0);
        }
        self.stalled_marks = if change.event["stalled"] == true { self.stalled_marks + 1 } else { 0 };
        if self.stalled_marks >= crate::limits::FEED_STALLED_MARKS_MAX {
            let why = format!("the feed stands still: {}", change.event["reason"].as_str().unwrap_or_default());
            self.table.client.tell_retry(ClientError::Unanswered { why, applied: Applied::No });
            self.leave_stream();
        }
    }

    fn leave_stream(&mut self) {
        self.searched = 0;
        self.buffer.clear();
        if self.stream.take().is_some() {
            self.fruitless = self.fruitless.saturating_add(1);
            if self.fruitless >= FEED_FRUITLESS_MAX {
                let why = format!("the feed makes no progress: {} streams have ended at one mark", self.fruitless);
                self.table.client.tell_retry(ClientError::Unanswered { why, applied: Applied::No });
            }
        }
    }

    fn path(&self) -> String {
        let ChangeOptions { cursor, has_snapshot, shows_writes, tokens, is_local, is_once, skips_unreadable } =
            &self.options;
        let (Table { keyspace, table, .. }, form) = (&self.table, if *shows_writes { "writes" } else { "rows" });
        let mut path = format!(
            "/changes/{keyspace}/{table}?form={form}&snapshot={has_snapshot}&local={is_local}&once={is_once}&skip-unreadable={skips_unreadable}"
        );
        path.extend(tokens.iter().map(|tokens| format!("&first-token={}&last-token={}", tokens.start(), tokens.end())));
        let cursor = cursor.iter().map(|cursor| ("cursor", cursor));
        form_urlencoded::Serializer::for_suffix(path, 0).extend_pairs(cursor).finish()
    }

    async fn read(&mut self) -> Result<Change, ClientError> {
        let (address, stream) = match &mut self.stream {
            Some(open) => open,
            None => {
                let (keyspace, is_local) = (&self.table.keyspace, self.options.is_local);
                let subject = Subject { kind: Kind::Page, keyspace, key: None, preferred: None, is_local };
                self.stream.insert(self.table.client.open(subject, self.path(), FEED_SILENCE_MAX).await?)
            }
        };
        self.has_begun = true;
        let broken = |why: &dyn std::fmt::Display| ClientError::Unanswered {
            why: format!("{address}: {why}"),
            applied: Applied::No,
        };
        let foreign = |why: String| ClientError::Foreign { address: address.to_string(), why, applied: Applied::No };
        let line = loop {
            if let Some(at) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') {
                break self.buffer.split_to(std::mem::take(&mut self.searched) + at + 1);
            }
            self.searched = self.buffer.len();
            if self.searched > EVENT_BYTES_MAX {
                return Err(foreign(format!("an event of more than {EVENT_BYTES_MAX} bytes")));
            }
            let frame = tokio::time::timeout(FEED_SILENCE_MAX, stream.body.frame())
                .await
                .map_err(|_| broken(&"the feed is silent"))?;
            let frame =
                frame.ok_or_else(|| broken(&"the feed broke off"))?.map_err(|error| broken(&innermost(&error)))?;
            self.buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        };
        let event: Value = serde_json::from_slice(&line).map_err(|error| foreign(error.to_string()))?;
        match event["op"].as_str().map(str::to_owned) {
            Some(op) if op == "error" => {
                let problem: Problem = serde_json::from_value(event).map_err(|error| foreign(error.to_string()))?;
                Err(ClientError::Problem(Box::new(problem)).with_applied(Applied::No))
            }
            Some(op) => Ok(Change { op, event }),
            None => Err(foreign("a line without op".into())),
        }
    }
}

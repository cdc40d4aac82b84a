//! Measures executions by their statement's text without values, and logs the slow ones (`docs/operate/slow-requests.md`).

use super::{
    limits::SHOWN_TEXT_CHARS_MAX,
    request::Request,
    statement::{Plan, Statement},
};
use crate::{
    definitions::Source,
    syntax::{Keyword, Symbol, TokenKind, tokens},
};
use kula_types::{Mono, TableId};
use std::{
    ops::Deref,
    sync::{Arc, PoisonError},
};

/// An execution, which is measured when this is dropped.
pub struct Timed<'a, S: Deref<Target = Statement>> {
    request: &'a Request,
    /// The statement; for a batch, its first one.
    statement: S,
    is_batch: bool,
    pub began: Mono,
}

impl<'a, S: Deref<Target = Statement>> Timed<'a, S> {
    /// Only statements that read or write stored rows are timed. The others are rare, and some hold a password.
    pub fn begin(request: &'a Request, statement: S, is_batch: bool) -> Option<Self> {
        let is_timed = match &statement.plan {
            Plan::Select(plan) => !matches!(plan.table.source, Source::Virtual),
            Plan::Modify(_) => true,
            Plan::Define(_) | Plan::Describe(_) | Plan::Roles(_) | Plan::Use(_) | Plan::Nothing => false,
        };
        is_timed.then(|| Timed {
            request,
            statement,
            is_batch,
            began: request.shared().parts.coordinators.clock().mono(),
        })
    }
}

/// The statement's table; for a batch, that of its first statement.
pub fn table_of(statement: &Statement) -> Option<TableId> {
    let source = match &statement.plan {
        Plan::Select(plan) => &plan.table.source,
        Plan::Modify(plan) => &plan.tables().next()?.source,
        Plan::Define(_) | Plan::Describe(_) | Plan::Roles(_) | Plan::Use(_) | Plan::Nothing => return None,
    };
    match source {
        Source::Rows(table) | Source::Bucket(table) | Source::Typed(table) => Some(table.id),
        Source::View(view) => Some(view.stored.id),
        Source::Virtual => None,
    }
}

/// As `shown`, also for a batch that begins with the statement.
pub fn text_of(statement: &Statement, is_batch: bool) -> Arc<str> {
    if is_batch { shown_after(statement, "BATCH beginning with ") } else { shown(statement) }
}

/// The text under which a statement is measured.
pub fn shown(statement: &Statement) -> Arc<str> {
    statement.shown.get_or_init(|| shown_after(statement, "")).clone()
}

fn shown_after(Statement { text, keyspace, .. }: &Statement, start: &str) -> Arc<str> {
    let keyspace = keyspace.as_ref().map(|keyspace| format!("USE {keyspace}; ")).unwrap_or_default();
    format!("{keyspace}{start}{}", without_values(text)).into()
}

impl<S: Deref<Target = Statement>> Drop for Timed<'_, S> {
    fn drop(&mut self) {
        let shared = self.request.shared();
        let (parts, now) = (&shared.parts, shared.parts.coordinators.clock().mono());
        let took = now.since(self.began);
        let meter = &parts.usage.statements;
        if let Some(text) =
            meter.record_on(took, now, || (self.request.table(), text_of(&self.statement, self.is_batch)))
            && shared.slow_lines.lock().unwrap_or_else(PoisonError::into_inner).admits(now)
        {
            slog::info!(parts.log, "a statement took {} ms: {text}", took.as_millis(); "event" => "slow_statement", "took_ms" => kula_types::span::millis(took),
                "role" => self.request.principal().map(|role| role.name().as_str()), "client" => %self.request.client());
        }
    }
}

/// The start of a statement, without comments, with `?` for each constant, and with `?, ..` for any list of them.
fn without_values(text: &str) -> String {
    without_values_within(text, SHOWN_TEXT_CHARS_MAX)
}

pub(super) fn without_values_within(text: &str, chars_max: usize) -> String {
    let (mut shown, mut end) = (String::new(), 0);
    for token in tokens(text).filter(|token| token.kind != TokenKind::Comment) {
        let is_value = matches!(
            token.kind,
            TokenKind::Constant(_)
                | TokenKind::Invalid(_)
                | TokenKind::Symbol(Symbol::Question)
                | TokenKind::Keyword(Keyword::True | Keyword::False | Keyword::Nan | Keyword::Infinity)
        );
        let is_sign =
            token.kind == TokenKind::Symbol(Symbol::Minus) && shown.ends_with(['=', '<', '>', '(', '[', '{', ',', ':']);
        if is_sign {
            continue;
        }
        if is_value && shown.ends_with("?, ..,") {
            shown.pop();
        } else if is_value && shown.ends_with("?,") {
            shown.push_str(" ..");
        } else {
            shown.extend((token.start > end && !shown.is_empty()).then_some(' '));
            let word = if is_value { "?" } else { &text[token.start..token.end] };
            shown.extend(word.chars().map(|it| if it.is_control() { char::REPLACEMENT_CHARACTER } else { it }));
        }
        end = token.end;
        if shown.len() > chars_max {
            return shown.chars().take(chars_max).chain(['…']).collect();
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_or_comment_is_left_and_lists_of_any_length_look_alike() {
        let text = "UPDATE t /* secret */ USING TTL 7 SET a = 'it''s', b = -1.5, \"c\u{1b}\" = true, m = {$$k$$: 0xff}, n = n - 2
            WHERE k IN (1, -2, ?, 4) AND u = 123e4567-e89b-12d3-a456-426614174000 -- secret";
        assert_eq!(
            without_values(text),
            "UPDATE t USING TTL ? SET a = ?, b = ?, \"c\u{fffd}\" = ?, m = {?: ?}, n = n - ? WHERE k IN (?, ..) AND u = ?"
        );
        assert_eq!(without_values(&"SELECT a, ".repeat(999)).chars().count(), SHOWN_TEXT_CHARS_MAX + 1);
    }
}

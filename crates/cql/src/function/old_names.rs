//! The functions that Cassandra 5 has removed. They work, and a statement that calls one gets a warning. Pure.

use crate::syntax::{Change, Condition, InsertValues, Modification, Relation, Statement, Term, TermKind};

/// Each name without underscores, with its warning.
const REMOVED: [(&str, &str); 2] = [
    ("dateof", "Cassandra 5 has no function dateOf; write to_timestamp"),
    ("unixtimestampof", "Cassandra 5 has no function unixTimestampOf; write to_unix_timestamp"),
];

/// The warning about the first such function among a statement's selectors, values and conditions.
pub(crate) fn warning(statement: &Statement) -> Option<&'static str> {
    match statement {
        Statement::Select(select) => in_any(select.selectors.iter().map(|it| &it.term).chain(&select.group_by))
            .or_else(|| in_relations(&select.relations)),
        Statement::Modification(modification) => in_modification(modification),
        Statement::Batch(batch) => {
            in_any(&batch.using.timestamp).or_else(|| batch.statements.iter().find_map(in_modification))
        }
        _ => None,
    }
}

fn in_modification(modification: &Modification) -> Option<&'static str> {
    let in_condition = |condition: &Option<Condition>| match condition {
        Some(Condition::All(relations)) => in_relations(relations),
        Some(Condition::Exists) | None => None,
    };
    let in_change = |change: &Change| match change {
        Change::Set(value)
        | Change::Add(value)
        | Change::Subtract(value)
        | Change::Prepend(value)
        | Change::SetField { value, .. } => in_term(value),
        Change::SetElement { key, value } => in_any([key, value]),
    };
    match modification {
        Modification::Insert(insert) => match &insert.values {
            InsertValues::Columns { values, .. } => in_any(values.iter().chain(&insert.using.timestamp)),
            InsertValues::Json { .. } => in_any(&insert.using.timestamp),
        },
        Modification::Update(update) => in_any(&update.using.timestamp)
            .or_else(|| update.assignments.iter().find_map(|it| in_change(&it.change)))
            .or_else(|| in_relations(&update.relations))
            .or_else(|| in_condition(&update.condition)),
        Modification::Delete(delete) => in_any(&delete.using.timestamp)
            .or_else(|| in_relations(&delete.relations))
            .or_else(|| in_condition(&delete.condition)),
    }
}

fn in_relations(relations: &[Relation]) -> Option<&'static str> {
    in_any(relations.iter().map(|relation| &relation.right))
}

fn in_any<'a>(terms: impl IntoIterator<Item = &'a Term<'a>>) -> Option<&'static str> {
    terms.into_iter().find_map(in_term)
}

fn in_term(term: &Term) -> Option<&'static str> {
    match &term.kind {
        TermKind::Call(call) => {
            let letters = || call.function.name.text.bytes().filter(|letter| *letter != b'_');
            let removed = REMOVED.iter().find(|(name, _)| letters().eq(name.bytes()));
            removed.map(|(_, warning)| *warning).or_else(|| in_any(&call.arguments))
        }
        TermKind::List(parts) | TermKind::Set(parts) | TermKind::Tuple(parts) => in_any(parts),
        TermKind::Map(entries) => entries.iter().find_map(|entry| in_any([&entry.key, &entry.value])),
        TermKind::UserType(fields) => fields.iter().find_map(|field| in_term(&field.value)),
        TermKind::Cast(cast) => in_term(&cast.term),
        TermKind::TypeHint(hint) => in_term(&hint.term),
        TermKind::Negation(term) => in_term(term),
        TermKind::Arithmetic(sum) => in_term(&sum.first).or_else(|| sum.rest.iter().find_map(|it| in_term(&it.term))),
        TermKind::Field(field) => in_term(&field.of),
        TermKind::Element(element) => in_any([&element.of, &element.key]),
        TermKind::Slice(slice) => in_any([&slice.of].into_iter().chain(&slice.from).chain(&slice.to)),
        TermKind::Constant(_) | TermKind::Null | TermKind::Marker(_) | TermKind::CountRows | TermKind::Column(_) => {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_call_is_found_at_any_depth_and_a_name_or_a_text_is_none() {
        let warning = |text| super::warning(&crate::syntax::parse(text).unwrap().statement);
        for text in [
            "SELECT cast(dateOf(id) AS text) FROM t",
            "SELECT * FROM t WHERE at > system.dateof(now()) - 1h",
            "INSERT INTO t (k, m) VALUES (1, {'a': [dateOf(now())]})",
            "BEGIN BATCH UPDATE t SET v = 1 WHERE k = 1 IF at < dateOf(?) APPLY BATCH",
        ] {
            assert!(warning(text).unwrap().ends_with("to_timestamp"), "{text}");
        }
        assert!(warning("UPDATE t SET n = unixTimestampOf(now()) WHERE k = 1").unwrap().ends_with("to_unix_timestamp"));
        assert_eq!(warning("INSERT INTO dateof (dateof, at) VALUES ('dateOf(x)', toTimestamp(now()))"), None);
    }
}

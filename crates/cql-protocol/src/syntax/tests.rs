//! Bounds, positions, markers, and texts cut into statements.

use super::{
    Constant, ConstantKind, Keyword, Modification, Offset, Position, Problem, Statement, TermKind, Token, TokenKind,
    limits, parse, split, tokens,
};

fn problem(text: &str) -> Problem {
    parse(text).unwrap_err().problem
}

#[test]
fn ten_thousand_brackets_of_any_kind_are_an_error() {
    let deep = |open: &str, close: &str| format!("{}1{}", open.repeat(10_000), close.repeat(10_000));
    for value in [
        deep("(", ")"),
        deep("[", "]"),
        deep("{", "}"),
        deep("f(", ")"),
        deep("{1:", "}"),
        deep("{a:", "}"),
        deep("(int)", ""),
        deep("- ", ""),
        deep("CAST(", " AS int)"),
        "(".repeat(10_000),
    ] {
        assert_eq!(problem(&format!("INSERT INTO t (a) VALUES ({value})")), Problem::TooDeep, "{:.20}", value);
        assert_eq!(problem(&format!("SELECT {value} FROM t")), Problem::TooDeep, "{:.20}", value);
    }
    assert_eq!(problem(&format!("SELECT a{} FROM t", ".a".repeat(10_000))), Problem::TooDeep);
    assert_eq!(problem(&format!("SELECT a{} FROM t", "[0]".repeat(10_000))), Problem::TooDeep);
    assert_eq!(problem(&format!("SELECT a FROM t WHERE {}", "(".repeat(10_000))), Problem::TooDeep);
    assert_eq!(problem(&format!("ALTER TABLE t ADD a {}", "list<".repeat(10_000))), Problem::TooDeep);
}

#[test]
fn long_sums_are_no_nesting() {
    let text = format!("SELECT {}a FROM t", "a + ".repeat(10_000));
    assert!(parse(&text).is_ok());
}

#[test]
fn a_statement_is_bounded_in_bytes_tokens_and_markers() {
    let bytes = limits::STATEMENT_BYTES_MAX + 1;
    assert_eq!(problem(&" ".repeat(bytes)), Problem::TooLong { bytes });
    let list = |value: &str, count: usize| {
        format!("SELECT a FROM t WHERE a IN ({value}{})", format!(",{value}").repeat(count))
    };
    assert_eq!(problem(&list("1", limits::TOKENS_MAX as usize / 2)), Problem::TooManyTokens);
    // The text before the limit would be a whole statement.
    let uses = format!("USE a{}", ";".repeat(limits::TOKENS_MAX as usize));
    assert_eq!(problem(&uses), Problem::TooManyTokens);
    assert_eq!(parse(&list("?", usize::from(u16::MAX) - 1)).unwrap().marker_count, u16::MAX);
    assert_eq!(problem(&list("?", usize::from(u16::MAX))), Problem::TooManyMarkers);
}

#[test]
fn markers_are_numbered_in_the_order_of_the_text() {
    let parsed = parse("INSERT INTO t (a, b, c) VALUES (?, f(:x), {:x, ?}) USING TTL ?").unwrap();
    assert_eq!(parsed.marker_count, 5);
    let Statement::Modification(Modification::Insert(insert)) = parsed.statement else { panic!("an INSERT") };
    let Some(TermKind::Marker(last)) = insert.using.ttl.map(|term| term.kind) else { panic!("a marker") };
    assert_eq!((last.index, last.name), (4, None));
}

#[test]
fn names_and_terms_know_their_place() {
    let text = "SELECT a\n  FROM täglich\n";
    let error = parse(text).unwrap_err();
    assert_eq!(error.position, Position { line: 2, column: 9 });
    let parsed = parse("SELECT a,\n \"ä\", bb FROM ks.t WHERE bb = 3").unwrap();
    let Statement::Select(select) = &parsed.statement else { panic!("a SELECT") };
    let text = "SELECT a,\n \"ä\", bb FROM ks.t WHERE bb = 3";
    assert_eq!(Position::of(text, select.selectors[2].term.at), Position { line: 2, column: 7 });
    assert_eq!(select.table.name.at.0 as usize, text.find("t WHERE").unwrap());
    assert_eq!(select.relations[0].right.at.0 as usize, text.find('3').unwrap());
    assert_eq!(Position::of("a", Offset(99)), Position { line: 1, column: 2 });
}

#[test]
fn a_constant_keeps_its_text_and_kind() {
    let value = |text: &str| {
        let text = format!("INSERT INTO t (a) VALUES ({text})");
        let Statement::Modification(Modification::Insert(insert)) = parse(&text).unwrap().statement else {
            panic!("an INSERT")
        };
        let super::InsertValues::Columns { values, .. } = insert.values else { panic!("values") };
        let TermKind::Constant(Constant { kind, text }) = values[0].kind.clone() else { panic!("a constant") };
        (kind, text.into_owned())
    };
    for (text, kind, kept) in [
        ("-17", ConstantKind::Integer, "-17"),
        ("1.", ConstantKind::Float, "1."),
        ("-1E+3", ConstantKind::Float, "-1E+3"),
        ("''", ConstantKind::String, ""),
        ("'a''''b'", ConstantKind::String, "a''b"),
        ("$$''$$", ConstantKind::String, "''"),
        ("0XaB", ConstantKind::Blob, "0XaB"),
        ("True", ConstantKind::Boolean, "true"),
        ("deadbeef-0000-0000-0000-000000000000", ConstantKind::Uuid, "deadbeef-0000-0000-0000-000000000000"),
        ("-P1DT2H", ConstantKind::Duration, "-P1DT2H"),
        ("12h", ConstantKind::Duration, "12h"),
    ] {
        assert_eq!(value(text), (kind, kept.to_string()), "{text}");
    }
}

#[test]
fn a_text_is_cut_at_the_semicolons_between_statements() {
    let pieces = |text: &str| -> Vec<(String, bool)> {
        split(text).map(|piece| (piece.text.to_string(), piece.is_complete)).collect()
    };
    let whole = |text: &str| (text.to_string(), true);
    assert_eq!(pieces("SELECT 1;\n;; -- nothing; here\n USE a ; "), [whole("SELECT 1"), whole("USE a")]);
    assert_eq!(pieces("a ';' \";\" $$;$$ /* ; */; b"), [whole("a ';' \";\" $$;$$"), ("b".to_string(), false)]);
    let batch = "BEGIN BATCH INSERT a; DELETE b; APPLY BATCH";
    assert_eq!(pieces(&format!("{batch}; {batch}")), [whole(batch), (batch.to_string(), false)]);
    assert_eq!(
        pieces("USE a; INSERT 'an open; string"),
        [whole("USE a"), ("INSERT 'an open; string".to_string(), false)]
    );
    assert_eq!(pieces(" ; -- nothing"), []);
}

#[test]
fn tokens_cover_all_but_blanks() {
    let text = "SELECT \"a\", 'b' -- c\n FROM ü @ 1x;";
    let mut end = 0;
    for Token { start, end: next, .. } in tokens(text) {
        assert!(text[end..start].trim().is_empty() && start < next, "{text}: {start}");
        end = next;
    }
    assert_eq!(end, text.len());
    assert_eq!(tokens(text).filter(|token| matches!(token.kind, TokenKind::Invalid(_))).count(), 3);
}

#[test]
fn names_are_quoted_wherever_the_parser_needs_it() {
    for keyword in Keyword::all().filter(|keyword| keyword.is_reserved()) {
        assert!(kula_values::is_reserved(keyword.text()), "{}", keyword.text());
    }
}

//! Laws of the parser and the printer, over generated trees and texts.

mod definitions;

use super::{
    Arithmetic, ArithmeticOperator, Assignment, Batch, BatchKind, Call, Cast, Change, Condition, Constant,
    ConstantKind, Delete, Element, Entry, Field, FieldValue, Insert, InsertValues, Left, Modification, Name, Offset,
    Operand, Operator, Ordering, QualifiedName, Relation, Select, Selector, Slice, Statement, Target, Term, TermKind,
    Text, Type, TypeHint, TypeName, Update, Using, parse, split, tokens,
};
use kula_testkit::property;
use proptest::{
    collection::vec,
    option,
    prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest},
    sample::select,
    strategy::{BoxedStrategy, Union},
};
use std::borrow::Cow;

const AT: Offset = Offset(0);

fn text() -> impl Strategy<Value = Text<'static>> {
    "([a-z]{1,3}|['\"$;/*äµ -]{0,4}|[A-Z_0-9 ]{0,4})".prop_map(Cow::Owned)
}

/// Plain names, keywords of every kind, and names that need quotes.
fn name() -> impl Strategy<Value = Name<'static>> {
    let keywords: Vec<String> = super::Keyword::all().map(|keyword| keyword.text().to_lowercase()).collect();
    let odd = text().prop_filter("a name has a letter", |text| !text.is_empty()).prop_map(Cow::into_owned);
    prop_oneof![4 => "[a-z][a-z0-9_]{0,3}", 2 => select(keywords), 1 => odd]
        .prop_map(|text| Name { text: Cow::Owned(text), at: AT })
}

fn qualified_name() -> impl Strategy<Value = QualifiedName<'static>> {
    (option::of(name()), name()).prop_map(|(keyspace, name)| QualifiedName { keyspace, name })
}

fn constant() -> impl Strategy<Value = Constant<'static>> {
    let written = |kind, form| Strategy::prop_map(form, move |text: String| Constant { kind, text: Cow::Owned(text) });
    prop_oneof![
        text().prop_map(|text| Constant { kind: ConstantKind::String, text }),
        written(ConstantKind::Integer, "-?[0-9]{1,20}"),
        written(ConstantKind::Float, "-?[0-9]{1,3}(\\.[0-9]{0,3}|\\.?[eE][+-]?[0-9]{1,3})"),
        written(ConstantKind::Boolean, "true|false"),
        written(ConstantKind::Blob, "0x[0-9a-f]{0,5}"),
        written(ConstantKind::Uuid, "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"),
        written(ConstantKind::Duration, "-?([0-9]{1,2}(y|mo|w|d|h|m|s|ms|us|ns)){1,2}"),
        written(ConstantKind::Duration, "-?P([0-9]Y([0-9]M)?(T[0-9]H)?|[0-9]W|T[0-9]M[0-9]S)"),
    ]
}

fn ty() -> BoxedStrategy<Type<'static>> {
    let plain = |name| Type { name, parameters: Vec::new(), dimension: None };
    let leaf = prop_oneof![
        4 => qualified_name().prop_map(TypeName::Name),
        1 => text().prop_map(|class| TypeName::Class(class, AT)),
    ];
    leaf.prop_map(plain)
        .prop_recursive(3, 8, 2, |inner| {
            let name = select(vec!["set", "list", "map", "frozen", "vector"]);
            (name, vec(inner, 1..3), option::of(any::<u32>())).prop_map(|(name, parameters, dimension)| {
                let name = Name { text: Cow::Borrowed(name), at: AT };
                Type { name: TypeName::Name(QualifiedName { keyspace: None, name }), parameters, dimension }
            })
        })
        .boxed()
}

fn term_of(kind: TermKind<'static>) -> Term<'static> {
    Term { at: AT, kind }
}

/// Whether operators can stand beside it without brackets.
fn is_operand(term: &Term<'_>) -> bool {
    !matches!(term.kind, TermKind::Arithmetic(_))
}

fn is_number(term: &Term<'_>) -> bool {
    use ConstantKind::{Duration, Float, Integer};
    matches!(&term.kind, TermKind::Constant(constant) if matches!(constant.kind, Integer | Float | Duration))
}

/// Terms without markers: their numbers depend on the whole statement.
fn value() -> BoxedStrategy<Term<'static>> {
    prop_oneof![9 => constant().prop_map(TermKind::Constant), 1 => Just(TermKind::Null)]
        .prop_map(term_of)
        .prop_recursive(3, 12, 3, |inner| compound(inner).prop_map(term_of))
        .boxed()
}

/// Terms made of others, wherever a term can stand.
fn compound(inner: BoxedStrategy<Term<'static>>) -> BoxedStrategy<TermKind<'static>> {
    let terms = |from: usize| vec(inner.clone(), from..3);
    let pair = (inner.clone(), inner.clone());
    let operand = || inner.clone().prop_filter("an operand", is_operand);
    let entry = pair.prop_map(|(key, value)| Entry { key, value });
    let field = (name(), inner.clone()).prop_map(|(name, value)| FieldValue { name, value });
    prop_oneof![
        terms(0).prop_map(TermKind::List),
        terms(0).prop_map(TermKind::Set),
        terms(1).prop_map(TermKind::Tuple),
        vec(entry, 1..3)
            .prop_filter("a name before a colon is a field", |all| !matches!(all[0].key.kind, TermKind::Column(_)))
            .prop_filter("`(a): b` has the tokens of `(a) :b`", |all| !all.iter().any(|it| ends_as_type_hint(&it.key)))
            .prop_map(TermKind::Map),
        vec(field, 1..3).prop_map(TermKind::UserType),
        (qualified_name(), terms(0))
            .prop_map(|(function, arguments)| TermKind::Call(Box::new(Call { function, arguments }))),
        (inner.clone(), ty()).prop_map(|(term, ty)| TermKind::Cast(Box::new(Cast { term, ty }))),
        (operand(), select(vec!["int", "text"])).prop_map(|(term, name)| {
            let name = QualifiedName { keyspace: None, name: Name { text: Cow::Borrowed(name), at: AT } };
            let ty = Type { name: TypeName::Name(name), parameters: Vec::new(), dimension: None };
            TermKind::TypeHint(Box::new(TypeHint { ty, term }))
        }),
        operand()
            .prop_filter("a sign is a part of a number", |term| !is_number(term) || term.to_string().starts_with('-'))
            .prop_map(|term| TermKind::Negation(Box::new(term))),
        arithmetic(inner.clone()),
    ]
    .boxed()
}

fn ends_as_type_hint(term: &Term) -> bool {
    match &term.kind {
        TermKind::Tuple(parts) => matches!(&parts[..], [Term { kind: TermKind::Column(_) | TermKind::Field(_), .. }]),
        TermKind::Negation(last) => ends_as_type_hint(last),
        TermKind::TypeHint(hint) => ends_as_type_hint(&hint.term),
        TermKind::Arithmetic(sum) => sum.rest.last().is_some_and(|last| ends_as_type_hint(&last.term)),
        _ => false,
    }
}

fn arithmetic(inner: BoxedStrategy<Term<'static>>) -> BoxedStrategy<TermKind<'static>> {
    use ArithmeticOperator::{Add, Divide, Multiply, Remainder, Subtract};
    let chain = |operators: Vec<ArithmeticOperator>, operand: BoxedStrategy<Term<'static>>| {
        let rest = (select(operators), operand.clone()).prop_map(|(operator, term)| Operand { operator, term });
        let chained = |(first, rest)| TermKind::Arithmetic(Box::new(Arithmetic { first, rest }));
        (operand, vec(rest, 1..3)).prop_map(chained).boxed()
    };
    let operand = inner.prop_filter("an operand", is_operand).boxed();
    let product = chain(vec![Multiply, Divide, Remainder], operand.clone());
    let summand = Union::new([operand, product.clone().prop_map(term_of).boxed()]).boxed();
    prop_oneof![product, chain(vec![Add, Subtract], summand)].boxed()
}

/// The selectors of a `SELECT`: values, columns and their parts.
fn selected() -> BoxedStrategy<Term<'static>> {
    let leaf = prop_oneof![
        3 => name().prop_map(TermKind::Column),
        1 => constant().prop_map(TermKind::Constant),
        1 => Just(TermKind::CountRows),
    ];
    leaf.prop_map(term_of)
        .prop_recursive(3, 12, 3, |inner| {
            let whole = name().prop_map(|name| term_of(TermKind::Column(name))).boxed();
            let part = prop_oneof![
                (whole.clone(), name()).prop_map(|(of, name)| TermKind::Field(Box::new(Field { of, name }))),
                (whole.clone(), value()).prop_map(|(of, key)| TermKind::Element(Box::new(Element { of, key }))),
                (whole, value(), option::of(value()), any::<bool>()).prop_map(|(of, from, to, is_open)| {
                    let from = Some(from).filter(|_| to.is_none() || !is_open);
                    TermKind::Slice(Box::new(Slice { of, from, to }))
                }),
            ];
            prop_oneof![part, compound(inner)].prop_map(term_of)
        })
        .boxed()
}

fn relation() -> BoxedStrategy<Relation<'static>> {
    use Operator::*;
    let names = || vec(name(), 1..3);
    let left = prop_oneof![
        name().prop_filter("expr( is the index's expression", |name| name.text != "expr").prop_map(Left::Column),
        names().prop_map(Left::Columns),
        names().prop_map(|names| Left::Token(names, AT)),
        (name(), value()).prop_map(|(column, key)| Left::Element(column, key)),
    ]
    .boxed();
    let comparison = select(vec![
        Equal,
        NotEqual,
        Less,
        LessOrEqual,
        Greater,
        GreaterOrEqual,
        Contains,
        ContainsKey,
        Like,
        NotContains,
        NotContainsKey,
    ]);
    let made = |(left, operator, right)| Relation { left, operator, right };
    prop_oneof![
        4 => (left.clone(), comparison, value()).prop_map(made),
        1 => (left.clone(), Just(Between), vec(value(), 2).prop_map(|both| term_of(TermKind::Tuple(both)))).prop_map(made),
        1 => (left.clone(), select(vec![In, NotIn]), vec(value(), 0..3).prop_map(|all| term_of(TermKind::Tuple(all)))).prop_map(made),
        1 => (left, Just(Operator::IsNotNull), Just(term_of(TermKind::Null))).prop_map(made),
        1 => (qualified_name().prop_map(Left::Index), Just(Operator::Matches), value()).prop_map(made),
    ]
    .boxed()
}

fn number() -> impl Strategy<Value = Term<'static>> {
    any::<i64>().prop_map(|number| {
        term_of(TermKind::Constant(Constant { kind: ConstantKind::Integer, text: Cow::Owned(number.to_string()) }))
    })
}

fn select_statement() -> BoxedStrategy<Statement<'static>> {
    let selector = (selected(), option::of(name())).prop_map(|(term, alias)| Selector { term, alias });
    let ordering = (name(), option::of(value()), any::<bool>()).prop_map(|(column, nearest_to, descending)| Ordering {
        column,
        nearest_to,
        descending,
    });
    let head = ((any::<[bool; 4]>(), timeout()), vec(selector, 0..4), qualified_name(), vec(relation(), 0..3));
    let tail = (vec(selected(), 0..3), vec(ordering, 0..3), option::of(number()), option::of(number()));
    (head, tail)
        .prop_map(|((flags, selectors, table, relations), (group_by, order_by, per_partition_limit, limit))| {
            let ([json, distinct, allow_filtering, bypass_cache], timeout) = flags;
            Statement::Select(Select {
                json,
                distinct,
                selectors,
                table,
                relations,
                group_by,
                order_by,
                per_partition_limit,
                limit,
                allow_filtering,
                bypass_cache,
                timeout,
            })
        })
        .boxed()
}

fn using() -> impl Strategy<Value = Using<'static>> {
    (option::of(number()), option::of(number()), timeout()).prop_map(|(timestamp, ttl, timeout)| Using {
        timestamp,
        ttl,
        timeout,
    })
}

fn timeout() -> impl Strategy<Value = Option<Term<'static>>> {
    let duration = TermKind::Constant(Constant { kind: ConstantKind::Duration, text: "500ms".into() });
    option::of(Just(Term { at: Offset(0), kind: duration }))
}

fn target() -> impl Strategy<Value = Target<'static>> {
    prop_oneof![
        name().prop_map(Target::Column),
        (name(), value()).prop_map(|(column, key)| Target::Element(column, key)),
        (name(), name()).prop_map(|(column, field)| Target::Field(column, field)),
    ]
}

fn condition() -> impl Strategy<Value = Condition<'static>> {
    let relation = (target(), value()).prop_map(|(target, right)| {
        let left = match target {
            Target::Column(column) => Left::Column(column),
            Target::Element(column, key) => Left::Element(column, key),
            Target::Field(column, field) => Left::Field(column, field),
        };
        Relation { left, operator: Operator::Equal, right }
    });
    prop_oneof![Just(Condition::Exists), vec(relation, 1..3).prop_map(Condition::All)]
}

fn modification() -> BoxedStrategy<Modification<'static>> {
    let document = constant().prop_filter("a string", |constant| constant.kind == ConstantKind::String);
    let values = prop_oneof![
        3 => (vec(name(), 1..4), vec(value(), 1..4)).prop_map(|(columns, values)| InsertValues::Columns { columns, values }),
        1 => (document, any::<bool>()).prop_map(|(document, default_unset)| {
            InsertValues::Json { document: term_of(TermKind::Constant(document)), default_unset }
        }),
    ];
    let insert = (qualified_name(), values, any::<bool>(), using())
        .prop_map(|(table, values, if_not_exists, using)| Insert { table, values, if_not_exists, using });
    let change = prop_oneof![
        value().prop_map(Change::Set),
        value().prop_map(Change::Add),
        value().prop_map(Change::Subtract),
        value().prop_map(Change::Prepend),
        (value(), value()).prop_map(|(key, value)| Change::SetElement { key, value }),
        (name(), value()).prop_map(|(field, value)| Change::SetField { field, value }),
    ];
    let assignment = (name(), change).prop_map(|(column, change)| Assignment { column, change });
    let filter = || (vec(relation(), 1..3), option::of(condition()));
    let update = (qualified_name(), using(), vec(assignment, 1..3), filter()).prop_map(
        |(table, using, assignments, (relations, condition))| Update {
            table,
            using,
            assignments,
            relations,
            condition,
        },
    );
    let delete = (vec(target(), 0..3), qualified_name(), option::of(number()), filter()).prop_map(
        |(targets, table, timestamp, (relations, condition))| Delete {
            targets,
            table,
            using: Using { timestamp, ..Using::default() },
            relations,
            condition,
        },
    );
    prop_oneof![
        insert.prop_map(Modification::Insert),
        update.prop_map(Modification::Update),
        delete.prop_map(Modification::Delete),
    ]
    .boxed()
}

fn statement() -> BoxedStrategy<Statement<'static>> {
    let kind = select(vec![BatchKind::Logged, BatchKind::Unlogged, BatchKind::Counter]);
    let batch = (kind, using(), vec(modification(), 0..3))
        .prop_map(|(kind, using, statements)| Statement::Batch(Batch { kind, using, statements }));
    prop_oneof![3 => select_statement(), 3 => modification().prop_map(Statement::Modification), 1 => batch, 3 => definitions::definition()].boxed()
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn what_is_printed_is_read_as_the_same(statement in statement()) {
        let text = statement.to_string();
        match parse(&text) {
            Ok(parsed) => prop_assert_eq!(&parsed.statement, &statement, "{}", text),
            Err(error) => prop_assert!(false, "{}\n{}", error, text),
        }
    }

    #[test]
    fn a_statement_is_one_piece_of_a_text(first in statement(), second in statement()) {
        let (first, second) = (first.to_string(), second.to_string());
        let text = format!(" {first} ;; {second} -- the end");
        let pieces: Vec<&str> = split(&text).map(|piece| piece.text).collect();
        prop_assert_eq!(pieces, vec![first.as_str(), second.as_str()]);
    }

    #[test]
    fn any_text_ends_in_a_tree_or_an_error(words in vec(prop_oneof![name().prop_map(|name| name.text), text()], 0..12)) {
        let text = words.join(" ");
        if let Ok(parsed) = parse(&text) {
            let canonical = parsed.statement.to_string();
            prop_assert_eq!(parse(&canonical).unwrap(), parsed);
        }
        let mut end = 0;
        for token in tokens(&text) {
            prop_assert!(token.start >= end && token.end > token.start);
            end = token.end;
        }
    }
}

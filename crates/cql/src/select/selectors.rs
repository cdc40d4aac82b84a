//! The output of a `SELECT` for each row: its selectors as terms over the inputs of a row.

use super::{
    aggregate::{Aggregate, Kind},
    inputs::{Part, RowInputs, Stamp},
    names::{column_name, is_count_rows},
};
use crate::{
    definitions::Table,
    markers::Markers,
    protocol,
    refusal::{Reason, Refusal},
    scope::Scope,
    syntax::{self, Selector, TermKind},
    term::{Inputs, Label, Preparer, Term},
};
use kula_values::{Native, Type};

#[derive(Clone, Debug)]
pub(super) struct Selection {
    /// One for each column of the result.
    pub terms: Vec<Term>,
    /// Each is computed over the rows of a group.
    pub aggregates: Vec<Aggregate>,
}

/// Finds the columns, dates, lifetimes and aggregates in selectors.
struct Finder<'a> {
    scope: Scope<'a>,
    table: &'a Table,
    inputs: &'a mut RowInputs,
    aggregates: Vec<Aggregate>,
    is_within_aggregate: bool,
    /// Whether columns stand for their masks.
    masks: bool,
}

/// The selection and the columns of its result. No selectors stand for `*`.
pub(super) fn selection(
    selectors: &[Selector],
    scope: Scope,
    table: &Table,
    markers: &mut Markers,
    inputs: &mut RowInputs,
    masks: bool,
) -> Result<(Selection, Vec<protocol::Column>), Refusal> {
    let mut finder = Finder { scope, table, inputs, aggregates: Vec::new(), is_within_aggregate: false, masks };
    let count = if selectors.is_empty() { table.columns.len() } else { selectors.len() };
    let (mut terms, mut columns) = (Vec::with_capacity(count), Vec::with_capacity(count));
    let mut show = |name: String, term: Term| {
        let (keyspace, table) = (table.keyspace.clone(), table.name.clone());
        columns.push(protocol::Column { keyspace, table, name, ty: term.ty.clone() });
        terms.push(term);
    };
    if selectors.is_empty() {
        table.columns.iter().enumerate().for_each(|(at, column)| show(String::from(&*column.name), finder.column(at)));
    }

    for selector in selectors {
        let term = match &selector.term.kind {
            TermKind::Column(name) => finder.column(table.find(name)?),
            _ => finder.term(&selector.term, &Label::Name("[selection]"), markers)?,
        };
        show(column_name(selector, table), term);
    }

    Ok((Selection { terms, aggregates: finder.aggregates }, columns))
}

/// The selection of `SELECT JSON`: one column with all others.
pub(super) fn as_json(
    (selection, mut columns): (Selection, Vec<protocol::Column>),
) -> (Selection, Vec<protocol::Column>) {
    let row = Term::json_row(columns.iter().map(|column| column.name.as_str()).zip(selection.terms));
    columns.truncate(1);
    columns.iter_mut().for_each(|column| (column.name, column.ty) = ("[json]".into(), Type::TEXT));
    (Selection { terms: vec![row], ..selection }, columns)
}

/// Terms over the columns of a row that are not shown, as those of `GROUP BY`. They have no aggregate.
pub(super) fn terms(
    terms: &[syntax::Term],
    scope: Scope,
    table: &Table,
    markers: &mut Markers,
    inputs: &mut RowInputs,
) -> Result<Vec<Term>, Refusal> {
    let mut finder = Finder { scope, table, inputs, aggregates: Vec::new(), is_within_aggregate: false, masks: false };
    terms.iter().map(|term| finder.term(term, &Label::Name("[selection]"), markers)).collect()
}

impl Inputs for Finder<'_> {
    fn find(&mut self, term: &syntax::Term, markers: &mut Markers) -> Result<Option<Term>, Refusal> {
        let found = match &term.kind {
            TermKind::Column(name) => Ok(self.column(self.table.find(name)?)),
            TermKind::CountRows => self.aggregate(Kind::Count, None, markers),
            TermKind::Call(call)
                if call.function.keyspace.as_ref().is_none_or(|keyspace| keyspace.text == "system") =>
            {
                let name = &*call.function.name.text;
                let argument = || match &call.arguments[..] {
                    [argument] => Ok(argument),
                    _ if Kind::named(name).is_some() => Err(Reason::rule(format!("{name}(..)"), "takes one argument")),
                    _ => Err(Reason::form(format!("{name}(..)"), "takes one argument")),
                };
                let argument = || argument().map_err(|reason| Refusal::at(term.at, reason));
                match (name, Kind::named(name)) {
                    _ if is_count_rows(call) => self.aggregate(Kind::Count, None, markers),
                    (_, Some(kind)) => self.aggregate(kind, Some((name, argument()?)), markers),
                    ("writetime", _) => self.stamp(Stamp::WriteTime, argument()?, markers),
                    ("maxwritetime", _) => self.stamp(Stamp::LatestWriteTime, argument()?, markers),
                    ("fromjson" | "from_json", _) => {
                        Err(Reason::rule("fromJson(..)", "cannot be shown by a SELECT").into())
                    }
                    ("ttl", _) => self.stamp(Stamp::Ttl, argument()?, markers),
                    ("row_writetime", _) if call.arguments.is_empty() => {
                        Ok(Term::input(self.inputs.marker(Stamp::WriteTime), Native::Bigint.into()))
                    }
                    ("row_ttl", _) if call.arguments.is_empty() => {
                        Ok(Term::input(self.inputs.marker(Stamp::Ttl), Native::Int.into()))
                    }
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        };
        found.map(Some).map_err(|refusal| refusal.or_at(term.at))
    }

    fn marker_name(&self) -> Option<&'static str> {
        Some("[selection]")
    }
}

impl Finder<'_> {
    fn term(&mut self, term: &syntax::Term, label: &Label, markers: &mut Markers) -> Result<Term, Refusal> {
        self.preparer(markers).untyped(term, label)
    }

    fn preparer<'a>(&'a mut self, markers: &'a mut Markers) -> Preparer<'a> {
        Preparer { scope: self.scope, table: self.table, markers, inputs: self }
    }

    fn column(&mut self, position: usize) -> Term {
        let term = Term::input(self.inputs.value(self.table, position), self.table.columns[position].ty.clone());
        match self.table.masks.get(&position).filter(|_| self.masks) {
            Some(mask) => term.masked(mask),
            None => term,
        }
    }

    /// `call` has the function's name and its argument; it is None for `count(*)`.
    fn aggregate(
        &mut self,
        kind: Kind,
        call: Option<(&str, &syntax::Term)>,
        markers: &mut Markers,
    ) -> Result<Term, Refusal> {
        if self.is_within_aggregate {
            return Err(Reason::rule("an aggregate", "cannot stand within another").into());
        }
        let (mut argument, mut ty) = (None, Native::Bigint.into());
        if let Some((name, term)) = call {
            self.is_within_aggregate = true;
            let label = Label::Argument(name, 0);
            let term = match (kind, &term.kind) {
                (Kind::Count, TermKind::Null | TermKind::Marker(_)) => {
                    self.preparer(markers).term(term, &label, &Type::BLOB)?
                }
                _ => self.term(term, &label, markers)?,
            };
            self.is_within_aggregate = false;
            let refused =
                || Reason::rule(format!("{name}({})", term.ty), "does not exist: the function takes other types");
            ty = kind.returns(&term.ty).ok_or_else(refused)?;
            argument = Some(term);
        }
        let position = self.inputs.reserve();
        self.aggregates.push(Aggregate { kind, argument, position });
        Ok(Term::input(position, ty))
    }

    /// Whether the term is one cell, or a part of one.
    fn is_within_cell(&self, term: &syntax::Term) -> bool {
        match &term.kind {
            TermKind::Column(name) => self.table.column(&name.text).is_some_and(|it| !it.ty.is_multi_cell()),
            TermKind::Slice(slice) => self.is_within_cell(&slice.of),
            _ => whole_of(term).is_some(),
        }
    }

    /// The date or the lifetime of a column, or of one of its elements or fields.
    fn stamp(&mut self, stamp: Stamp, of: &syntax::Term, markers: &mut Markers) -> Result<Term, Refusal> {
        const NO_CELL: &str = "is no cell: only columns, elements and fields have a date and a TTL";
        let whole = whole_of(of).unwrap_or(of);
        // A part of a frozen value has the timestamp and the TTL of the cell in which it stands.
        if whole_of(of).is_some() && self.is_within_cell(whole) {
            let value = self.term(of, &Label::Name("[selection]"), markers)?;
            return Ok(self.stamp(stamp, whole, markers)?.if_present(value));
        }
        // The slices from the outermost to the one that is taken of the column.
        let is_part = matches!(of.kind, TermKind::Element(_) | TermKind::Field(_));
        let (mut root, mut slices) = (if is_part { whole } else { of }, Vec::new());
        while let TermKind::Slice(slice) = &root.kind {
            slices.push(slice);
            root = &slice.of;
        }
        let TermKind::Column(name) = &root.kind else { return Err(Reason::form(of.to_string(), NO_CELL).into()) };
        let position = self.table.find(name)?;
        let column = &self.table.columns[position];
        if column.location.is_key() {
            return Err(Reason::rule(&*column.name, "is a part of the key, which has no date and no TTL").into());
        }
        let mut part = match (&of.kind, &column.ty) {
            (TermKind::Column(_) | TermKind::Slice(_), _) => Part::Whole,
            (TermKind::Element(element), Type::Set(key) | Type::Map(key, _)) => Part::Element(
                self.preparer(markers).key(&element.key, &Label::Key(&Label::Column(&column.name)), key)?.into(),
            ),
            (TermKind::Field(field), Type::User(user)) => {
                let known = user.fields.iter().map(|field| field.name.as_str());
                let unknown = || Refusal::at(field.name.at, Reason::unknown("field", &field.name.text, known));
                Part::Field(user.position(&field.name.text).ok_or_else(unknown)?)
            }
            _ => return Err(Reason::rule(of.to_string(), NO_CELL).into()),
        };
        let mut ty = Type::from(if stamp == Stamp::Ttl { Native::Int } else { Native::Bigint });
        if matches!(part, Part::Whole) && column.ty.is_multi_cell() && stamp != Stamp::LatestWriteTime {
            ty = Type::list(ty).map_err(Reason::from)?;
        }
        for slice in slices {
            let (Type::Set(key) | Type::Map(key, _)) = &column.ty else {
                return Err(Reason::rule(of.to_string(), NO_CELL).into());
            };
            let mut preparer = self.preparer(markers);
            let mut bound = |bound: &Option<syntax::Term>| {
                bound.as_ref().map(|it| preparer.key(it, &Label::Key(&Label::Column(&column.name)), key)).transpose()
            };
            part = Part::Slice(Box::new([bound(&slice.from)?, bound(&slice.to)?]), part.into());
        }
        Ok(Term::input(self.inputs.stamp(self.table, position, stamp, part), ty))
    }
}

/// The value of which the term selects an element, a field or a slice.
fn whole_of<'t>(term: &'t syntax::Term<'t>) -> Option<&'t syntax::Term<'t>> {
    match &term.kind {
        TermKind::Element(element) => Some(&element.of),
        TermKind::Field(field) => Some(&field.of),
        TermKind::Slice(slice) => Some(&slice.of),
        _ => None,
    }
}

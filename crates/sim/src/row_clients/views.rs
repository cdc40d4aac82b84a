//! Searches of materialized views that are created and dropped meanwhile. A query of a view reads each candidate from the
//! table, and pages have their own judge. So the query is right if no row is missing up to its last candidate.

use super::{
    CoordinatorAnswer, CoordinatorResult, EVENTS, Request, RowClients,
    changes::{REGULAR_NAMES, Target, value_of},
    failed,
    model::At,
    reads::{OperationState, rows_max},
    table,
};
use crate::{
    process::Message,
    run::name_of,
    time::{WallClock, stamp},
    world::World,
};
use kula_actor::Reply;
use kula_catalog::Command;
use kula_clock::Random;
use kula_coordinator::{IndexSearch, SearchAnswer, machine::Event};
use kula_index::{
    TermRange, ViewKey,
    view::{Candidate, ViewPlace, terms_of_rows, terms_of_tokens},
};
use kula_lattice::{Body, CellId, Partition};
use kula_placement::Partitioner;
use kula_schema::{IndexedColumn, Table, TableOptions, ViewCondition, ViewDefinition};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, Token};
use kula_values::Order;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

/// The views, by the column that is their partition key.
const VIEWS: [&str; 3] = ["by_source", "by_at", "by_value"];
/// Share of the commands on a view that drop it.
const DROP_PERCENT: u64 = 3;

#[derive(Clone, Debug)]
struct Selection {
    view: ViewKey,
    /// A partition of the view; None for all.
    partition: Option<DecoratedKey>,
    /// The row after which the search begins, in its direction.
    after: Option<ViewPlace>,
    is_reverse: bool,
    count_max: usize,
}

#[derive(Default)]
pub(super) struct Views {
    going: BTreeMap<usize, OperationState<Selection>>,
    /// The next page of each client's search.
    next: BTreeMap<usize, Selection>,
}

fn definition(table: &Table, number: usize) -> ViewDefinition {
    let column = table.columns.iter().find(|column| column.name.as_str() == REGULAR_NAMES[number % 2]);
    let value = IndexedColumn::Cell(column.unwrap_or_else(|| unreachable!("the plan declares its columns")).id.0);
    let (source, at) = (IndexedColumn::PartitionKey(0), IndexedColumn::Clustering(0));
    let key = [[source, value, at], [at, value, source], [value, source, at]][number];
    let clustering = vec![(key[1], Order::Descending), (key[2], Order::Ascending)];
    let mut definition = ViewDefinition::new(vec![key[0]], clustering, Partitioner::Murmur3.to_string());
    definition.selected = Some(key.into());
    definition.conditions =
        key.map(|column| ViewCondition::new(vec![column], false, "IS NOT NULL".into(), None)).into();
    definition
}

/// The key of some view. None if the machine is told to create that view instead, or seldom to drop it.
fn view_to_search(world: &mut World, machine: usize, random: &mut Random) -> Option<ViewKey> {
    let (id, number) = (table(world, EVENTS).id, random.below(VIEWS.len()));
    let (known, name) = (world.machines[machine].process.as_ref()?.schema.table(id)?, name_of(VIEWS[number]));
    let view = known.views().find(|(other, _)| **other == name).map(|(_, view)| view);
    let (what, change) = match view {
        None => {
            let (definition, options) = (definition(known, number), TableOptions::default());
            ("views created", Command::CreateView { table: id, name, definition, options })
        }
        Some(_) if random.percent(DROP_PERCENT) => ("views dropped", Command::DropView { table: id, name }),
        Some(view) => return Some(known.view_key(view, Partitioner::function_of)),
    };
    world.trace.count(what);
    world.trace.line(world.now, || format!("{what}: {} at n{}", VIEWS[number], machine + 1));
    world.step(machine, |process, step| process.handle(Message::CatalogAsk { change, reply: Reply::new(drop) }, step));
    None
}

impl Selection {
    fn drawn(world: &mut World, request: Request, random: &mut Random) -> Option<Selection> {
        let (view, target) = (view_to_search(world, request.machine, random)?, Target::any(random).of(&world.plan));
        let (row, value) = (target.row(random), value_of(random.below(request.number + 1)));
        let place = view.place(&target.key, row.as_bytes(), &value).ok()??;
        let (partition, after) = (random.percent(50).then(|| place.0.clone()), random.percent(40).then_some(place));
        Some(Selection { view, partition, after, is_reverse: random.percent(50), count_max: rows_max(random) })
    }

    fn terms(&self) -> TermRange {
        let all = match &self.partition {
            Some(key) => terms_of_rows(key, Bound::Unbounded, Bound::Unbounded),
            None => terms_of_tokens(Token::MIN, Token::MAX),
        };
        let Some((key, row)) = &self.after else { return all };
        let passed = terms_of_rows(key, Bound::Included(row), Bound::Included(row));
        if self.is_reverse { all.start..passed.start } else { passed.end..all.end }
    }

    fn is_beyond(&self, place: &ViewPlace, other: &ViewPlace) -> bool {
        if self.is_reverse { place < other } else { place > other }
    }

    /// Whether a row of the view is asked for. Keys decide that, and not the terms that replicas compare.
    fn has(&self, place: &ViewPlace) -> bool {
        self.partition.as_ref().is_none_or(|key| *key == place.0)
            && self.after.as_ref().is_none_or(|after| self.is_beyond(place, after))
    }

    /// The key in the view that one value gives to a row of the table.
    fn place(&self, key: &PartitionKey, row: &ClusteringKey, id: &CellId, value: &[u8]) -> Option<ViewPlace> {
        self.view.cell().filter(|column| *column == id.column)?;
        self.view.place(key, row.as_bytes(), value).unwrap_or_else(|error| unreachable!("{row:?}: {error}"))
    }
}

impl RowClients {
    pub(super) fn search_view(&mut self, world: &mut World, request: Request, client: usize, random: &mut Random) {
        let (Request { number, machine, level: consistency, .. }, table) = (request, table(world, EVENTS));
        let next = self.views.next.remove(&client).filter(|_| random.percent(50));
        let Some(selection) = next.or_else(|| Selection::drawn(world, request, random)) else { return };
        world
            .trace
            .line(world.now, || format!("op {number}: search at n{}, {consistency:?}: {selection:?}", machine + 1));
        let order = if selection.is_reverse { Order::Descending } else { Order::Ascending };
        let (query, count_max) = (selection.view.query(&[selection.terms()], order), selection.count_max);
        let token = selection.partition.as_ref().filter(|_| selection.view.keeps_partitions()).map(|key| key.token);
        let (after, through) = (DecoratedKey::before(token.unwrap_or(Token::MIN)), token.unwrap_or(Token::MAX));
        let keys = world.oracle.keys.keys().filter(|(of, _)| *of == table.id).cloned().collect();
        self.views.going.insert(number, OperationState::new(world, request, Some(client), selection, keys));
        let reply = self.reply(number, CoordinatorAnswer::ViewSearch);
        request.hand_over(world, None, |submitted, deadline| {
            let mut search = IndexSearch::new(table, query, count_max, consistency, deadline, reply);
            (search.after, search.through) = (after, through);
            Event::SearchRows { search, submitted }
        });
    }
}

impl Views {
    /// Owners have lost data, so nothing can be said of the searches under way.
    pub fn void(&mut self) {
        self.going.values_mut().flat_map(|going| &mut going.expectations).for_each(|it| it.is_void = true);
    }

    pub fn answered(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<SearchAnswer>) {
        let Some(going) = self.going.remove(&number) else { return };
        let page = match answer {
            Ok(page) => page,
            Err(error) => return failed(world, number, "searches of views failed", error.as_ref()),
        };
        let selection = &going.selection;
        let found = BTreeSet::from_iter(page.candidates.iter().filter_map(|it| written_place(world, selection, it)));
        world.trace.line(world.now, || format!("op {number}: {found:?}"));
        if found.len() < page.candidates.len() || found.len() > selection.count_max {
            let why = "its candidates are too many, repeated, not asked for, or written by nobody";
            return world.oracle.violated(format!("search {number} of a view: {why}"));
        }
        let last = if selection.is_reverse { found.first() } else { found.last() };
        let last = last.filter(|_| found.len() == selection.count_max);
        match judge(world, &going, &found, last) {
            Ok(0) => {}
            Ok(_) if selection.is_reverse => world.trace.count("searches of views backwards that must find a row"),
            Ok(_) => world.trace.count("searches of views that must find a row"),
            Err(why) => world.oracle.violated(format!("search {number} of a view: {why}")),
        }
        if let (Some(client), after @ Some(_)) = (going.client, last.cloned()) {
            self.next.insert(client, Selection { after, ..going.selection });
        }
    }
}

/// The key of a candidate in the view, if it is asked for and some write has given it to the candidate's row.
fn written_place(world: &World, selection: &Selection, candidate: &DecoratedKey) -> Option<ViewPlace> {
    let Candidate { place, row: (key, row), .. } = Candidate::of(candidate.key.as_bytes())?;
    let (state, id) =
        (world.oracle.keys.get(&(table(world, EVENTS).id, key.clone()))?, CellId::simple(selection.view.cell()?));
    let mut values = state.mutations.iter().filter_map(|sent| sent.delta.cell(&row, &id)?.lww.as_ref());
    let is_written =
        values.any(|it| matches!(&it.body, Body::Full(value) if selection.place(&key, &row, &id, value) == place));
    place.filter(|place| is_written && selection.has(place))
}

/// The number of candidates that the page had to have. `last` is the end of a page that is full.
fn judge(
    world: &World,
    going: &OperationState<Selection>,
    found: &BTreeSet<ViewPlace>,
    last: Option<&ViewPlace>,
) -> Result<usize, String> {
    let (selection, none, mut required) = (&going.selection, Partition::default(), 0);
    let is_covered =
        |place: &ViewPlace| selection.has(place) && last.is_none_or(|last| !selection.is_beyond(place, last));
    let now = stamp(WallClock::default().at(world.now) + world.time_ahead_max());
    for expectation in &going.expectations {
        let Some(state) = world.oracle.keys.get(&expectation.key) else { continue };
        let (key, known) = (&expectation.key.1, going.known(world, (expectation, state), &none, now));
        for row in state.sent.rows.keys() {
            let place = |id: &CellId, value: &[u8]| selection.place(key, row, id, value).filter(is_covered);
            if known.must_match(At::Row(row), &|id, value| place(id, value).is_some(), false) {
                required += 1;
                if !known.must_match(
                    At::Row(row),
                    &|id, value| place(id, value).is_some_and(|it| found.contains(&it)),
                    false,
                ) {
                    return Err(format!("it lacks {row:?} of {key:?}"));
                }
            }
        }
    }
    Ok(required)
}

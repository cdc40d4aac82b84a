//! Searches of indexes that are created and dropped meanwhile. A query reads each candidate and filters it, and pages have
//! their own judge. So the query equals a filtered scan if its candidates lack no row that such a scan must show.

use super::{
    CoordinatorAnswer, CoordinatorResult, EVENTS, Request, RowClients,
    changes::{REGULAR_NAMES, STATIC_NAMES, value_of},
    failed,
    model::At,
    reads::{OperationState, decorated, rows_max, token_or},
    table,
};
use crate::{
    process::Message,
    time::{WallClock, stamp},
    world::World,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_catalog::Command;
use kula_clock::Random;
use kula_coordinator::{IndexSearch, SearchAnswer, machine::Event};
use kula_index::{Index, Place, Source};
use kula_lattice::{CellId, Partition};
use kula_schema::{IndexDefinition, IndexPart, Table, TableChange};
use kula_types::{DecoratedKey, Token};
use kula_values::{Identifier, Type};
use std::{
    collections::BTreeMap,
    ops::{Bound, Range},
};

/// The columns that get indexes, which have the same names.
const INDEXED: [&str; 4] = [REGULAR_NAMES[0], REGULAR_NAMES[1], REGULAR_NAMES[2], STATIC_NAMES[0]];

#[derive(Clone, Debug)]
struct Selection {
    index: Index,
    values: Range<Bytes>,
    after: DecoratedKey,
    through: Token,
    count_max: usize,
}

#[derive(Default)]
pub(super) struct Searches {
    going: BTreeMap<usize, OperationState<Selection>>,
    /// The next page of each client's search.
    next: BTreeMap<usize, Selection>,
}

fn any_index(table: &Table, random: &mut Random) -> (Identifier, IndexDefinition) {
    let name: Identifier = INDEXED[random.below(INDEXED.len())].parse().unwrap_or_else(|error| unreachable!("{error}"));
    let (column, ty) = table.column_to_index(&name).unwrap_or_else(|| unreachable!("the table has {name}"));
    let part = if matches!(ty, Type::Map(..)) { IndexPart::Values } else { IndexPart::Whole };
    (name, IndexDefinition { column, part, class: None, options: BTreeMap::new() })
}

/// Creates an index that the machine does not know, or seldom drops one. Searches show what came of it.
pub(super) fn reindex(world: &mut World, machine: usize, random: &mut Random) {
    let table = table(world, EVENTS);
    let (name, definition) = any_index(&table, random);
    let known = world.machines[machine].process.as_ref().and_then(|process| process.schema.table(table.id));
    let (what, change) = match known.map(|known| known.indexes().any(|(other, _)| *other == name)) {
        Some(false) => ("indexes created", TableChange::CreateIndex(name, definition)),
        Some(true) if random.percent(20) => ("indexes dropped", TableChange::DropIndex(name)),
        Some(true) | None => return,
    };
    world.trace.count(what);
    world.trace.line(world.now, || format!("{change:?} at n{}", machine + 1));
    let change =
        Command::AlterTable { keyspace: table.keyspace.clone(), name: table.name.clone(), change, masks: Vec::new() };
    world.step(machine, |process, step| process.handle(Message::CatalogAsk { change, reply: Reply::new(drop) }, step));
}

impl RowClients {
    pub(super) fn search(&mut self, world: &mut World, request: Request, client: usize, random: &mut Random) {
        let (Request { number, machine, level: consistency, .. }, table) = (request, table(world, EVENTS));
        let selection = self.searches.next.remove(&client).filter(|_| random.percent(70)).unwrap_or_else(|| {
            let index = table.index(&any_index(&table, random).1).unwrap_or_else(|error| unreachable!("{error}"));
            let first = random.below(number + 1);
            let values = value_of(first)..value_of(first + (1 << random.below(11)));
            let (after, through) = (Place::Token.at(token_or(Token::MIN, random)), token_or(Token::MAX, random));
            Selection { index, values, after, through, count_max: rows_max(random) }
        });
        world
            .trace
            .line(world.now, || format!("op {number}: search at n{}, {consistency:?}: {selection:?}", machine + 1));
        let keys = world.oracle.keys.keys().filter(|(of, _)| *of == table.id).cloned().collect();
        self.searches.going.insert(number, OperationState::new(world, request, Some(client), selection.clone(), keys));
        let reply = self.reply(number, CoordinatorAnswer::Search);
        let Selection { index, values, after, through, count_max } = selection;
        let query = index.query_between(Bound::Included(&values.start), Bound::Excluded(&values.end));
        request.hand_over(world, None, |submitted, deadline| {
            let mut search = IndexSearch::new(table, query, count_max, consistency, deadline, reply);
            (search.after, search.through) = (after, through);
            Event::SearchRows { search, submitted }
        });
    }
}

impl Searches {
    /// Owners have lost data, so nothing can be said of the searches under way.
    pub fn void(&mut self) {
        self.going
            .values_mut()
            .flat_map(|going| &mut going.expectations)
            .for_each(|expectation| expectation.is_void = true);
    }

    pub fn answered(&mut self, world: &mut World, number: usize, answer: CoordinatorResult<SearchAnswer>) {
        let Some(going) = self.going.remove(&number) else { return };
        let page = match answer {
            Ok(page) => page,
            Err(error) => return failed(world, number, "searches failed", error.as_ref()),
        };
        world.trace.count("searches judged");
        let places = || Vec::from_iter(page.candidates.iter().map(Place::of));
        world.trace.line(world.now, || format!("op {number}: {:?}, and on from {:?}", places(), page.next));
        match judge(world, &going, &page) {
            Ok(0) => {}
            Ok(_) => world.trace.count("searches that must find a row"),
            Err(why) => world.oracle.violated(format!("search {number}: {why}")),
        }
        if let (Some(client), Some(after)) = (going.client, page.next) {
            if matches!(Place::of(&after), Some(Place::Row(..))) {
                world.trace.count("searches that end within a partition");
            }
            self.next.insert(client, Selection { after, ..going.selection });
        }
    }
}

/// The number of candidates that the page had to have.
fn judge(world: &World, going: &OperationState<Selection>, page: &SearchAnswer) -> Result<usize, String> {
    let Selection { index, values, after, through, count_max } = &going.selection;
    let is_covered =
        |key: &DecoratedKey| key > after && key.token <= *through && page.next.as_ref().is_none_or(|last| key <= last);
    if !page.candidates.is_sorted_by(|one, other| one < other)
        || !page.candidates.iter().all(is_covered)
        || page.candidates.len() > *count_max
    {
        return Err("its candidates are out of order, of another page, or too many".into());
    }
    let (Source::Regular(column) | Source::Static(column)) = index.source else {
        unreachable!("only cells have indexes here")
    };
    let matches = |id: &CellId, value: &[u8]| id.column == column && (&*values.start..&*values.end).contains(&value);
    let (none, now, mut required) =
        (Partition::default(), stamp(WallClock::default().at(world.now) + world.time_ahead_max()), 0);
    for expectation in &going.expectations {
        let Some(state) = world.oracle.keys.get(&expectation.key) else { continue };
        let (key, known) = (&expectation.key.1, going.known(world, (expectation, state), &none, now));
        let places: Vec<(At<'_>, Place)> = if index.is_of_partitions() {
            vec![(At::Statics, Place::Partition(key.clone()))]
        } else {
            state.sent.rows.keys().map(|row| (At::Row(row), Place::Row(key.clone(), row.clone()))).collect()
        };
        for (at, place) in places {
            let candidate = place.at(decorated(key).token);
            if is_covered(&candidate) && known.must_match(at, &matches, true) {
                page.candidates.binary_search(&candidate).map_err(|_| format!("it lacks {place:?}, which matches"))?;
                required += 1;
            }
        }
    }
    Ok(required)
}

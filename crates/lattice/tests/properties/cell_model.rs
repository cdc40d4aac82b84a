//! An exhaustive small model on the real lattice: every sequence of two or three of twelve mutations, in every order of
//! arrival, compacted after every prefix. 35,441 cases.
//!
//! The rule that the model found wrong (timestamps alone as keys, an expired value turned into a floor) is run beside
//! it: it must fail, in exactly the model's figures, or this test could not see a mistake.

use bytes::Bytes;
use kula_lattice::{Cell, CellId, Digest, Join, Partition, Row, SortedMap, limits::STUB_AFTER};
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Timestamp};
use std::collections::BTreeMap;

/// Column a, and collection s with elements 1 and 2.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum CellPath {
    A,
    Element(u8),
    Collection,
    Row,
}

type View = BTreeMap<CellPath, u64>;

/// A rule under test, with its states.
trait Rule {
    type State: Clone + PartialEq + Default;
    type Digest: PartialEq;
    fn put(ts: i64, mid: u64, path: CellPath, value: u64, exp: Option<i64>) -> Self::State;
    fn delete(ts: i64, path: CellPath) -> Self::State;
    fn replace(ts: i64, mid: u64, element: u8) -> Self::State;
    fn join(left: &Self::State, right: &Self::State) -> Self::State;
    fn compact(state: &Self::State, now: i64) -> Self::State;
    fn view(state: &Self::State, now: i64) -> View;
    fn digest(state: &Self::State) -> Self::Digest;
}

/// Violations found, by kind; named as in the model.
#[derive(Default, PartialEq, Debug)]
struct Findings {
    cases: u32,
    one_mid_two_values: u32,
    compaction_changes_the_view: u32,
    view_differs_by_order: u32,
    not_serial: u32,
    digests_differ: u32,
    laws: u32,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Put,
    PutExpiring,
    DeleteRow,
    DeleteA,
    Replace(u8),
}

const KINDS: [Kind; 6] =
    [Kind::Put, Kind::PutExpiring, Kind::DeleteRow, Kind::DeleteA, Kind::Replace(1), Kind::Replace(2)];
const EXPIRY: i64 = 5;

#[derive(Clone, Copy)]
struct Step {
    ts: i64,
    kind: Kind,
    mid: u64,
}

impl Step {
    fn delta<R: Rule>(&self) -> R::State {
        let Step { ts, kind, mid } = *self;
        match kind {
            Kind::Put => R::put(ts, mid, CellPath::A, mid, None),
            Kind::PutExpiring => R::put(ts, mid, CellPath::A, mid, Some(EXPIRY)),
            Kind::DeleteRow => R::delete(ts, CellPath::Row),
            Kind::DeleteA => R::delete(ts, CellPath::A),
            Kind::Replace(element) => R::replace(ts, mid, element),
        }
    }

    fn is_delete(&self) -> bool {
        matches!(self.kind, Kind::DeleteRow | Kind::DeleteA)
    }
}

/// One after the other in (ts, mid) order, deletes last at equal timestamps.
fn serial(steps: &[Step], now: i64) -> View {
    let mut order = steps.to_vec();
    order.sort_by_key(|step| (step.ts, step.is_delete(), step.mid));
    let mut state: BTreeMap<CellPath, (u64, Option<i64>)> = BTreeMap::new();
    for step in order {
        match step.kind {
            Kind::Put => drop(state.insert(CellPath::A, (step.mid, None))),
            Kind::PutExpiring => drop(state.insert(CellPath::A, (step.mid, Some(EXPIRY)))),
            Kind::DeleteRow => state.clear(),
            Kind::DeleteA => drop(state.remove(&CellPath::A)),
            Kind::Replace(element) => {
                state.remove(&CellPath::Element(3 - element));
                state.insert(CellPath::Element(element), (step.mid, None));
            }
        }
    }
    let shown = state.into_iter().filter(|(_, (_, exp))| exp.is_none_or(|exp| exp > now));
    shown.map(|(path, (value, _))| (path, value)).collect()
}

fn permutations(count: usize) -> Vec<Vec<usize>> {
    if count == 0 {
        return vec![vec![]];
    }
    let shorter = permutations(count - 1);
    let insert = |order: &Vec<usize>, at: usize| [&order[..at], &[count - 1], &order[at..]].concat();
    shorter.iter().flat_map(|order| (0..count).map(move |at| insert(order, at))).collect()
}

fn sequences(count: u32) -> impl Iterator<Item = Vec<Step>> {
    let choices = KINDS.len() * 2;
    (0..choices.pow(count)).map(move |number| {
        let choice = |at: u32| (number / choices.pow(at)) % choices;
        let step = |at: u32| Step {
            ts: if choice(at) < KINDS.len() { 10 } else { 11 },
            kind: KINDS[choice(at) % KINDS.len()],
            mid: u64::from(at) * 10 + 10,
        };
        (0..count).map(step).collect()
    })
}

fn joined<R: Rule>(states: impl IntoIterator<Item = R::State>) -> R::State {
    states.into_iter().fold(R::State::default(), |left, right| R::join(&left, &right))
}

fn explore<R: Rule>() -> Findings {
    let mut findings = Findings::default();
    for count in [2, 3] {
        let orders = permutations(count as usize);
        for steps in sequences(count) {
            explore_sequence::<R>(&steps, &orders, &mut findings);
        }
    }
    let put = |value, exp| R::put(10, 10, CellPath::A, value, exp);
    let (x, y) = (put(1, None), put(2, None));
    findings.cases += 1;
    findings.one_mid_two_values += u32::from(R::view(&R::join(&x, &y), 0) != R::view(&R::join(&y, &x), 0));
    for left in [(1, None), (1, Some(5)), (2, None), (2, Some(5))] {
        for right in [(1, None), (1, Some(5)), (2, None), (2, Some(5))] {
            let (x, y) = (put(left.0, left.1), put(right.0, right.1));
            let (cx, cy) = (R::compact(&x, 10), R::compact(&y, 10));
            let pairs = [(&x, &y), (&y, &x), (&cx, &y), (&y, &cx), (&cx, &cy)];
            let views = pairs.map(|(left, right)| R::view(&R::join(left, right), 10));
            findings.cases += 1;
            findings.one_mid_two_values += u32::from(views.iter().any(|view| *view != views[0]));
        }
    }
    findings
}

fn explore_sequence<R: Rule>(steps: &[Step], orders: &[Vec<usize>], findings: &mut Findings) {
    let deltas: Vec<R::State> = steps.iter().map(Step::delta::<R>).collect();
    let reference = joined::<R>(deltas.iter().cloned());
    for now in [0, 10] {
        findings.cases += 1;
        findings.not_serial += u32::from(R::view(&reference, now) != serial(steps, now));
    }
    for order in orders {
        for cut in 1..=order.len() {
            let early = joined::<R>(order[..cut].iter().map(|at| deltas[*at].clone()));
            let late = order[cut..].iter().map(|at| deltas[*at].clone());
            let state = joined::<R>([R::compact(&early, 10)].into_iter().chain(late));
            let both = R::join(&state, &reference);
            let here = R::digest(&state);
            findings.cases += 1;
            findings.compaction_changes_the_view += u32::from(R::view(&state, 10) != R::view(&reference, 10));
            findings.view_differs_by_order +=
                u32::from(R::view(&both, 10) != R::view(&R::join(&reference, &state), 10));
            findings.digests_differ +=
                u32::from(R::digest(&R::compact(&state, 10)) != here || here != R::digest(&reference));
            let other_way = R::join(&state, &R::join(&reference, &both));
            findings.laws +=
                u32::from(R::join(&both, &both) != both || other_way != R::join(&R::join(&state, &reference), &both));
        }
    }
}

/// The real lattice.
struct Kula;

const COLUMN_A: ColumnId = ColumnId(1);
const COLLECTION: ColumnId = ColumnId(2);

fn ts(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).expect("a timestamp")
}

fn dot(mid: u64) -> Dot {
    Dot::new(Actor(1), 0, mid).expect("a dot")
}

fn id(path: CellPath) -> CellId {
    match path {
        CellPath::A => CellId::simple(COLUMN_A),
        CellPath::Element(element) => CellId::element(COLLECTION, Bytes::from(vec![element])),
        CellPath::Collection | CellPath::Row => unreachable!("not a cell"),
    }
}

impl Rule for Kula {
    type State = Partition;
    type Digest = Digest;

    fn put(micros: i64, mid: u64, path: CellPath, value: u64, exp: Option<i64>) -> Partition {
        let body = Bytes::copy_from_slice(&value.to_le_bytes());
        let cell = Cell::put(Key::of(ts(micros), dot(mid)), exp.map(ts), body);
        Partition::of_cell(ClusteringKey::default(), id(path), cell)
    }

    fn delete(micros: i64, path: CellPath) -> Partition {
        let row = match path {
            CellPath::Row => Row { floor: Some(Key::delete_at(ts(micros))), ..Row::default() },
            CellPath::A | CellPath::Element(_) | CellPath::Collection => {
                Row::of_cell(id(path), Cell::delete(ts(micros)))
            }
        };
        Partition::of_row(ClusteringKey::default(), row)
    }

    fn replace(micros: i64, mid: u64, element: u8) -> Partition {
        let mut partition = Kula::put(micros, mid, CellPath::Element(element), mid, None);
        let row = partition.rows.get_or_default(ClusteringKey::default());
        row.collections = SortedMap::one(COLLECTION, Key::before(ts(micros), dot(mid)));
        partition
    }

    fn join(left: &Partition, right: &Partition) -> Partition {
        let mut joined = left.clone();
        joined.join(right.clone());
        joined
    }

    fn compact(state: &Partition, now: i64) -> Partition {
        let mut compacted = state.clone();
        compacted.compact(Some(ts(now).saturating_add(STUB_AFTER)), None);
        compacted
    }

    fn view(state: &Partition, now: i64) -> View {
        let view = state.view(ts(now), None);
        let cells = view.rows.iter().flat_map(|(_, row)| &row.cells);
        let path = |id: &CellId| if id.column == COLUMN_A { CellPath::A } else { CellPath::Element(id.path[0]) };
        let value = |bytes: &Bytes| u64::from_le_bytes(bytes[..].try_into().expect("eight bytes"));
        cells.filter_map(|(id, cell)| Some((path(id), value(cell.lww.as_ref()?.body.bytes()?)))).collect()
    }

    fn digest(state: &Partition) -> Digest {
        state.digest(None)
    }
}

/// The rule of the page's first version.
struct FirstDesign;

#[derive(Clone, Copy, PartialEq, Debug)]
struct Value {
    ts: i64,
    mid: u64,
    exp: Option<i64>,
    value: u64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Entry {
    value: Option<Value>,
    floor: i64,
}

const NO_FLOOR: i64 = -9;
const ABSENT: Entry = Entry { value: None, floor: NO_FLOOR };

fn floor_of(state: &BTreeMap<CellPath, Entry>, paths: &[CellPath]) -> i64 {
    paths.iter().map(|path| state.get(path).unwrap_or(&ABSENT).floor).max().unwrap_or(NO_FLOOR)
}

fn enclosing(path: CellPath) -> &'static [CellPath] {
    match path {
        CellPath::A | CellPath::Collection => &[CellPath::Row],
        CellPath::Element(_) => &[CellPath::Collection, CellPath::Row],
        CellPath::Row => &[],
    }
}

impl Rule for FirstDesign {
    type State = BTreeMap<CellPath, Entry>;
    type Digest = Self::State;

    fn put(ts: i64, mid: u64, path: CellPath, value: u64, exp: Option<i64>) -> Self::State {
        BTreeMap::from([(path, Entry { value: Some(Value { ts, mid, exp, value }), ..ABSENT })])
    }

    fn delete(ts: i64, path: CellPath) -> Self::State {
        BTreeMap::from([(path, Entry { floor: ts, ..ABSENT })])
    }

    fn replace(ts: i64, mid: u64, element: u8) -> Self::State {
        let mut state = Self::put(ts, mid, CellPath::Element(element), mid, None);
        state.insert(CellPath::Collection, Entry { floor: ts - 1, ..ABSENT });
        state
    }

    fn join(left: &Self::State, right: &Self::State) -> Self::State {
        let mut joined = left.clone();
        for (path, theirs) in right {
            let mine = joined.entry(*path).or_insert(ABSENT);
            let rank = |value: Option<Value>| value.map_or((-9, 0), |value| (value.ts, value.mid));
            // At equal (ts, mid) the first stays: one of the mistakes.
            if rank(theirs.value) > rank(mine.value) {
                mine.value = theirs.value;
            }
            mine.floor = mine.floor.max(theirs.floor);
        }
        joined
    }

    fn compact(state: &Self::State, now: i64) -> Self::State {
        let compact = |(path, entry): (&CellPath, &Entry)| {
            let up = floor_of(state, enclosing(*path));
            let mut entry = *entry;
            if entry.value.is_some_and(|value| value.ts <= entry.floor.max(up)) {
                entry.value = None;
            }
            if let Some(value) = entry.value.filter(|value| value.exp.is_some_and(|exp| exp <= now)) {
                // A floor out of an expiry: another.
                entry.floor = entry.floor.max(value.ts);
                entry.value = None;
            }
            if entry.floor <= up {
                entry.floor = NO_FLOOR;
            }
            (*path, entry)
        };
        state.iter().map(compact).collect()
    }

    fn view(state: &Self::State, now: i64) -> View {
        let shown = |path: CellPath| {
            let entry = state.get(&path)?;
            let floor = entry.floor.max(floor_of(state, enclosing(path)));
            let value = entry.value.filter(|value| value.ts > floor && value.exp.is_none_or(|exp| exp > now))?;
            Some((path, value.value))
        };
        [CellPath::A, CellPath::Element(1), CellPath::Element(2)].into_iter().filter_map(shown).collect()
    }

    /// Cells as stored: a third.
    fn digest(state: &Self::State) -> Self::State {
        state.iter().filter(|(_, entry)| **entry != ABSENT).map(|(path, entry)| (*path, *entry)).collect()
    }
}

#[test]
fn no_violation_in_35_441_cases() {
    assert_eq!(explore::<Kula>(), Findings { cases: 35_441, ..Findings::default() });
}

#[test]
fn the_first_design_fails_as_the_model_said() {
    let expected = Findings {
        cases: 35_441,
        one_mid_two_values: 11,
        compaction_changes_the_view: 170,
        view_differs_by_order: 0,
        not_serial: 212,
        digests_differ: 23_572,
        laws: 0,
    };
    assert_eq!(explore::<FirstDesign>(), expected);
}

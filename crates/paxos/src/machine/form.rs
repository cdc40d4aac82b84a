#![doc = include_str!("../../../../docs/format/votes.md")]

use super::rules;
use bytes::{Buf, BufMut, Bytes};
use kula_lattice::{Cell, CellId, Mutation, Partition, Row};
use kula_storage::votes;
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, TableId, Timestamp};
use kula_wire::{
    Blob,
    verbs::paxos::{Ballot, Proposal, Register, Vote},
};

const PROMISED: ColumnId = ColumnId(1);
const VOTE: ColumnId = ColumnId(2);
const COMMITTED: ColumnId = ColumnId(3);
const BALLOT_BYTES: usize = 29;
/// The id of all these mutations. Cells of one epoch so have equal keys, and the greater bytes win.
const DOT: Dot = match Dot::new(Actor(0), 0, 1) {
    Ok(dot) => dot,
    Err(_) => unreachable!(),
};

/// The mutation that stores a part of the register of a partition in `table`.
pub fn mutation(table: TableId, key: &DecoratedKey, part: &Register) -> Mutation {
    let cells = [(PROMISED, part.promised), (VOTE, rules::voted(part)), (COMMITTED, part.committed)];
    let cells = cells.into_iter().filter(|(_, ballot)| *ballot != Ballot::default()).map(|(column, ballot)| {
        let mut body = Vec::with_capacity(BALLOT_BYTES);
        put_ballot(ballot, &mut body);
        if let Some(vote) = part.vote.as_ref().filter(|_| column == VOTE) {
            put_proposal(&vote.proposal, &mut body);
        }
        (CellId::simple(column), Cell::put(Key::of(votes::timestamp_of(ballot.epoch), DOT), None, body.into()))
    });
    let delta = Partition::of_row(ClusteringKey::default(), Row { cells: cells.collect(), ..Row::default() });
    Mutation { table: votes::table_of(table), token: key.token, key: key.key.clone(), mid: DOT, previous: 0, delta }
}

/// The register in a stored partition; `None` if its bytes are none.
pub fn register(stored: &Partition) -> Option<Register> {
    let (mut register, mut part) = (Register::default(), Register::default());
    for (id, cell) in stored.rows.values().flat_map(|row| row.cells.iter()) {
        let mut body = cell.lww.as_ref()?.body.bytes()?.clone();
        let ballot = take_ballot(&mut body)?;
        match id.column {
            PROMISED => part.promised = ballot,
            VOTE => part.vote = Some(Vote { ballot, proposal: take_proposal(body)? }),
            COMMITTED => part.committed = ballot,
            _ => return None,
        }
    }
    rules::add(&mut register, part);
    Some(register)
}

fn put_ballot(Ballot { epoch, ring_version, number, proposer, is_local }: Ballot, out: &mut Vec<u8>) {
    out.put_u32(epoch);
    [ring_version, number, proposer].into_iter().for_each(|field| out.put_u64(field));
    out.put_u8(is_local.into());
}

fn take_ballot(body: &mut Bytes) -> Option<Ballot> {
    (body.len() >= BALLOT_BYTES).then(|| Ballot {
        epoch: body.get_u32(),
        ring_version: body.get_u64(),
        number: body.get_u64(),
        proposer: body.get_u64(),
        is_local: body.get_u8() != 0,
    })
}

fn put_proposal(Proposal { mutation, timestamp, origins, forgotten }: &Proposal, out: &mut Vec<u8>) {
    let mutation = mutation.as_ref().map_or(&[][..], |mutation| &mutation.0);
    out.reserve_exact(12 + (1 + origins.len()) * BALLOT_BYTES + mutation.len());
    out.put_i64(timestamp.map_or(i64::MIN, Timestamp::micros));
    put_ballot(*forgotten, out);
    out.put_u32(u32::try_from(origins.len()).unwrap_or(u32::MAX));
    origins.iter().for_each(|origin| put_ballot(*origin, out));
    out.put_slice(mutation);
}

fn take_proposal(mut body: Bytes) -> Option<Proposal> {
    let timestamp = Timestamp::from_micros(body.try_get_i64().ok()?).ok();
    let forgotten = take_ballot(&mut body)?;
    let origins = (0..body.try_get_u32().ok()?).map(|_| take_ballot(&mut body)).collect::<Option<_>>()?;
    Some(Proposal { mutation: (!body.is_empty()).then_some(Blob(body)), timestamp, origins, forgotten })
}

//! The slots in which a table has values or floors, by which a read tells that a newer row hides all of it.

use super::{error::DamageKind, limits::SLOTS_MAX, varint::ReadVarint};
use kula_lattice::{Slot, codec::put_varint};
use kula_types::{ColumnId, Cursor};

/// Adds a slot to a sorted list. A full list gets `Slot::Head` instead, which no row hides.
#[inline]
pub(super) fn add(slots: &mut Vec<Slot>, slot: Slot) {
    if let Err(at) = slots.binary_search(&slot) {
        match slots.first() {
            Some(Slot::Head) => {}
            _ if slot == Slot::Head || slots.len() == SLOTS_MAX => *slots = vec![Slot::Head],
            _ => slots.insert(at, slot),
        }
    }
}

pub(super) fn encode(slots: &[Slot], out: &mut Vec<u8>) {
    put_varint(slots.len() as u64, out);
    for slot in slots {
        out.push(match slot {
            Slot::Head => 0,
            Slot::RowFloor => 1,
            Slot::Marker => 2,
            Slot::Collection(_) => 3,
            Slot::Value(_) => 4,
            Slot::CellFloor(_) => 5,
        });
        out.extend(slot.column().iter().flat_map(|column| column.0.to_le_bytes()));
    }
}

pub(super) fn decode(fields: &mut Cursor) -> Result<Vec<Slot>, DamageKind> {
    let count = Some(fields.length()?).filter(|count| *count <= SLOTS_MAX).ok_or(DamageKind::Truncated)?;
    let slot = |_| {
        Ok(match fields.u8()? {
            0 => Slot::Head,
            1 => Slot::RowFloor,
            2 => Slot::Marker,
            3 => Slot::Collection(ColumnId(fields.u64()?)),
            4 => Slot::Value(ColumnId(fields.u64()?)),
            5 => Slot::CellFloor(ColumnId(fields.u64()?)),
            _ => return Err(DamageKind::Unsupported),
        })
    };
    let slots = (0..count).map(slot).collect::<Result<Vec<_>, _>>()?;
    if slots.is_sorted_by(|one, other| one < other) { Ok(slots) } else { Err(DamageKind::Order) }
}

//! The form of a search for terms on the wire, which has only a list of ranges.
//!
//! The first byte of a term tells a view from an index, and ranges with swapped ends ask for descending order.

use crate::{
    Order, Sought, TermRange,
    view::{ORDERED, UNORDERED},
};

/// The ranges that stand for a search of a view.
pub fn encode(mut ranges: Vec<TermRange>, order: Order) -> Vec<TermRange> {
    if order == Order::Descending {
        ranges.iter_mut().for_each(|range| std::mem::swap(&mut range.start, &mut range.end));
    }
    ranges
}

pub fn decode(ranges: Vec<TermRange>) -> Sought {
    let is_of_view =
        |range: &&TermRange| matches!((&range.start).min(&range.end).first(), Some(&(UNORDERED | ORDERED)));
    let Some(first) = ranges.first().filter(is_of_view) else { return Sought::Terms(ranges) };
    let order = if first.start > first.end { Order::Descending } else { Order::Ascending };
    // A second swap undoes the first.
    Sought::View { ranges: encode(ranges, order), order }
}

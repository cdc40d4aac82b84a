//! Memory of work that is faster with more and still right with less, such as reading ahead. It shrinks, and is never refused.

use super::{Account, Grant, Size};
use std::{ops::RangeInclusive, sync::Arc};

/// One of the equal claims on what an account can spare. Its memory is returned on drop.
#[derive(Debug)]
pub struct Buffer {
    grant: Grant,
    /// The account and each of its buffers have one reference.
    claims: Arc<()>,
}

impl Buffer {
    pub fn new(account: &Account) -> Buffer {
        Buffer { grant: account.empty_grant(Size::Large), claims: account.claims() }
    }

    /// The bytes that the holder should keep to now. The range runs from what it needs to what it can use.
    pub fn allowed(&self, bytes: RangeInclusive<usize>) -> usize {
        (self.grant.account().spare() / (Arc::strong_count(&self.claims) - 1)).clamp(*bytes.start(), *bytes.end())
    }

    /// Charges the bytes that the holder uses.
    pub fn set(&mut self, bytes: usize) {
        self.grant.set(bytes);
    }

    /// Charges as many items of one size as are `allowed`, and returns their number.
    pub fn fit(&mut self, items: RangeInclusive<usize>, item_bytes: usize) -> usize {
        let each = item_bytes.max(1);
        let count = self.allowed(items.start() * each..=items.end() * each) / each;
        self.set(count * each);
        count
    }
}

//! `Backlog`: the latest items of a sequence, for readers that each keep their own position. Pure.
//!
//! The writer never waits, and a slow reader costs no memory: it misses the oldest items, and learns how many.

use std::collections::VecDeque;

/// A ring buffer whose items are numbered from 0.
#[derive(Debug)]
pub struct Backlog<T> {
    items: VecDeque<T>,
    items_max: usize,
    /// Number of the next item.
    end: u64,
}

/// The result of one read.
#[derive(Debug, PartialEq, Eq)]
pub struct BacklogPage<T> {
    /// Count of the items before `items` that were overwritten before the reader came.
    pub dropped: u64,
    pub items: Vec<T>,
}

impl<T: Clone> Backlog<T> {
    /// Keeps the last `items_max` items, at least one. Nothing is allocated before the first.
    pub const fn new(items_max: usize) -> Self {
        Backlog { items: VecDeque::new(), items_max, end: 0 }
    }

    pub fn push(&mut self, item: T) {
        if self.items.len() >= self.items_max {
            self.items.pop_front();
        }
        self.items.push_back(item);
        self.end += 1;
    }

    /// Number of the next item, which is the position of a reader that has read all.
    pub const fn end(&self) -> u64 {
        self.end
    }

    /// Reads at most `items_max` items from `position` on, and moves `position` past them.
    pub fn read(&self, position: &mut u64, items_max: usize) -> BacklogPage<T> {
        let oldest = self.end - self.items.len() as u64;
        let dropped = oldest.saturating_sub(*position);
        let seen = usize::try_from(position.saturating_sub(oldest)).unwrap_or(usize::MAX);
        let items: Vec<T> = self.items.iter().skip(seen).take(items_max).cloned().collect();
        *position += dropped + items.len() as u64;
        BacklogPage { dropped, items }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_read_once_or_counted_as_dropped() {
        let (mut backlog, mut position) = (Backlog::new(3), 0);
        (0..5).for_each(|item| backlog.push(item));
        assert_eq!(backlog.read(&mut position, 2), BacklogPage { dropped: 2, items: vec![2, 3] });
        backlog.push(5);
        assert_eq!(backlog.read(&mut position, 9), BacklogPage { dropped: 0, items: vec![4, 5] });
        assert_eq!(backlog.read(&mut position, 9), BacklogPage { dropped: 0, items: vec![] });
        assert_eq!(position, backlog.end());
    }
}

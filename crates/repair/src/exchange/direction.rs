//! The direction in which an exchange sends rows.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Each node gets what it lacks.
    Both,
    /// Only this node does, because it is incomplete in these ranges and so nobody's source.
    Pull,
}

//! Bounds of a statement's text.

/// The size of the largest mutation, so that a statement may contain it as text. The offsets of the tree can hold this
/// number.
pub const STATEMENT_BYTES_MAX: usize = 16 << 20;

/// Words, constants and symbols of a statement. Each costs at most some hundred bytes in the tree, so a tree stays far
/// below a node's memory.
pub const TOKENS_MAX: u32 = 1 << 19;

/// Brackets in brackets, types in types, fields of fields. The parser and whatever walks a tree recurse this deep.
pub const NESTING_MAX: u8 = 64;

/// Values of a request are counted in 16 bits (native protocol, section 4.1.4).
pub const MARKERS_MAX: u16 = u16::MAX;

const _: () = assert!(STATEMENT_BYTES_MAX <= u32::MAX as usize);

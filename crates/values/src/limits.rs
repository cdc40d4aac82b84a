//! Bounds of types and values, each with its reason.

/// Bytes of the name of a column, a field or a user type. Longer than any name that a person types; a table has up to a
/// thousand of them, and each is sent to every client.
pub const IDENTIFIER_BYTES_MAX: usize = 255;
/// Levels of types within types, as in `list<frozen<set<int>>>`, which has three. Functions over types recurse this deep.
pub const TYPE_DEPTH_MAX: usize = 32;
/// Parts of one type, those of its user types included. A column's definition is sent with every result that shows it.
pub const TYPE_PARTS_MAX: usize = 4_096;
/// Bytes of a type's text.
pub const TYPE_TEXT_BYTES_MAX: usize = 64 << 10;
/// Bytes of a varint, and of the digits of a decimal: about 9,800 decimal digits. Converting a number to text or back
/// takes the square of its length.
pub const NUMBER_BYTES_MAX: usize = 4 << 10;
/// Trailing zeros of a decimal in a key that its scale cannot take up, because that is at its lowest. The key stores none of
/// them, so without a bound some bytes would read back as thousands of digits.
pub const KEY_DECIMAL_ZEROS_MAX: usize = 64;
/// Zeros after the point of a small decimal; one that needs more is written with an exponent.
pub const DECIMAL_ZEROS_MAX: i64 = 64;

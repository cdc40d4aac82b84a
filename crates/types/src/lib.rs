//! The basic types of all crates: ids, keys, tokens, dots, timestamps, consistency levels.
//!
//! Plain values with their order and their bounds, without clocks, I/O or randomness.

mod age;
mod by_token;
mod consistency;
mod cursor;
mod decorated;
mod division;
mod dot;
mod id;
mod key;
pub mod limits;
mod map;
mod name;
mod overload;
mod seal;
mod secret;
pub mod size;
pub mod span;
mod table_settings;
mod time;
mod token;
#[cfg(test)]
mod token_laws;
mod token_set;

pub use age::DirectoryAge;
pub use by_token::ByToken;
pub use consistency::{Consistency, ConsistencyError};
pub use cursor::{Cursor, Truncated};
pub use decorated::DecoratedKey;
pub use division::Division;
pub use dot::{Actor, Dot, DotError, Key};
pub use id::{ClusterId, ColumnId, Life, NodeId, TableId};
pub use key::{ClusteringKey, PartitionKey};
pub use map::{Map, Set};
pub use name::{Name, NameError};
pub use overload::{Load, Overload};
pub use seal::{Horizon, Horizons, Seal, SealVersion, TableRanges};
pub use secret::Secret;
pub use table_settings::{
    Compression, CompressionError, LwwCollapse, LwwCollapseError, Scaling, ScalingError, TableCompression,
    TableSettings, Window, WindowError,
};
pub use time::{Mono, Timestamp, TimestampError, UnitError};
pub use token::Token;
pub use token_set::{TokenSet, TokenSpan};

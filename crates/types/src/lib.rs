//! The basic types of all crates: ids, keys, tokens, dots, timestamps, consistency levels.
//!
//! Plain values with their order and their bounds, without clocks, I/O or randomness.

mod age;
mod consistency;
mod cursor;
mod decorated;
mod dot;
mod id;
mod key;
pub mod limits;
mod map;
mod name;
mod overload;
mod seal;
pub mod size;
pub mod span;
mod table_settings;
mod time;
mod token;

pub use age::DirectoryAge;
pub use consistency::{Consistency, ConsistencyError};
pub use cursor::{Cursor, Truncated};
pub use decorated::DecoratedKey;
pub use dot::{Actor, Dot, DotError, Key};
pub use id::{ClusterId, ColumnId, Life, NodeId, TableId};
pub use key::{ClusteringKey, PartitionKey};
pub use map::{Map, Set};
pub use name::{Name, NameError};
pub use overload::{Load, Overload};
pub use seal::{Horizon, Seal, SealVersion};
pub use table_settings::{
    Compression, CompressionError, LwwCollapse, LwwCollapseError, Scaling, ScalingError, TableCompression,
    TableSettings, Window, WindowError,
};
pub use time::{Mono, Timestamp, TimestampError, UnitError};
pub use token::Token;

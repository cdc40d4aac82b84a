//! Values as JSON in Cassandra's spelling: `toJson`, `fromJson`, `SELECT JSON` and `INSERT JSON`.

mod read;
mod write;

pub(crate) use read::{Document, Room, from_json};
pub(crate) use write::{put_name, put_value};

//! Records in files (jsonl, csv and Debian's deb822), their import into a table and their export out of it.
//!
//! [`Import`] stores the records of a file in a table through all nodes, resumes an interrupted import, and can read
//! everything back. [`Export`] writes a table to a file or stream. [`Reader`] and [`Writer`] are the formats alone. The
//! caller provides the HTTP client ([`Http`]) and receives progress through an [`Observer`].
//!
//! ```text
//! let nodes = Nodes::find(&http, "http://127.0.0.1:7080", timeout)?;
//! let table = Table::find(&nodes, TableName { keyspace, table })?;
//! let import = Import { source: Source::file(path)?, format: Format::Jsonl, table: &table, nodes: &nodes, .. };
//! let imported = import.start()?.run()?;
//! ```

mod conventions;
mod digest;
mod encoding;
mod error;
mod export;
mod format;
mod http;
mod identity;
mod import;
mod ledger;
pub mod limits;
mod nodes;
mod observer;
mod output;
mod pages;
mod retries;
mod rows;
mod signs;
mod table;
mod typed;
mod verify;

pub use conventions::{Conventions, TextEncoding, Zone};
pub use digest::Digest;
pub use encoding::decoded;
pub use error::TransferError;
pub use export::{Export, Exported};
pub use format::{Dialect, Format, ReadError, Reader, Record, Sibling, Stored, Unrepresentable, Writer, shortened};
pub use http::{Http, NodeClient, RequestError, Response};
pub use identity::Identity;
pub use import::{Import, Imported, Importing, Source, Stop, Totals};
pub use ledger::Comparison;
pub use nodes::{Node, Nodes, members};
pub use observer::{Notice, Observer, Progress};
pub use output::Output;
pub use retries::RetryCounts;
pub use rows::{Columns, DateFormat, Defined, define_columns};
pub use table::{Table, TableName};
pub use verify::{ReadBack, judge};

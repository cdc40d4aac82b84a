//! The storage engine, a log-structured merge tree like those of Bigtable (§5.3) and Cassandra (§5). Synchronous over
//! `&dyn Disk`, without threads or actors.
//!
//! `store` opens the engine and replays the log; `commit_log` is the log of all shards; `sharding` maps tokens to
//! shards; `shard` joins writes and reads. `memtable`, `flush`, `manifest` and `sstable` keep a shard's data, and
//! `tables` opens it at the start. `offer`, `arriving_merge` and `staging` move SSTables between nodes.

mod arrivals;
mod arriving_merge;
mod change_log;
mod closed;
mod commit_log;
pub mod compaction;
mod compared;
mod damaged_range;
mod decoded_row;
mod edit;
mod encoded_row;
mod flush;
mod hash_tree;
mod hashing;
mod incomplete;
mod job;
mod last_writes;
pub(crate) mod layout;
mod leaves;
mod link;
mod loss;
mod manifest;
mod manifest_log;
mod memtable;
mod offer;
mod owned;
mod page_parts;
mod range_leaves;
mod read_snapshots;
mod reading;
mod records;
mod replay_meter;
mod scan;
mod scrub;
mod secondary;
mod settings;
mod shard;
mod sharding;
mod siblings;
mod sizes;
mod space;
pub mod sstable;
mod staging;
mod store;
mod survey;
mod tables;
mod token_map;
mod wide_rows;

pub use arriving_merge::{ArrivingMerge, DamagedInput, MergeStep};
pub use change_log::{
    ChangeLog, ChangeLogConfig, ChangeLogStatus, ChangePage, ChangeQuery, ChangesFrom, LogPlace, LostRows, PastPage,
};
pub use closed::ClosedTables;
pub use commit_log::{CommitLog, CommitLogConfig, LogExtent, RecordError, SharedExtent, Unflushed, parse_record};
pub use compared::{ComparedRange, ComparedRead, Counted, Recent};
pub use damaged_range::{DamageChange, DamagedRange};
pub use edit::{EditJob, Edited};
pub use flush::{FlushError, FlushJob, Flushed};
pub use hash_tree::{ClaimId, Leaf, RangeHash, TreeRead, TreeStep};
pub use hashing::{HashTerms, Hashed, HashedPage};
pub use incomplete::{Incomplete, IncompleteReads};
pub use job::{Done, Job, JobError};
pub use link::LinkJob;
pub use loss::{KeyFinding, LossSearch, LossStep};
pub use manifest::{Manifest, PartitionFence};
pub use memtable::Memtable;
pub use offer::{Offer, OfferRead, OfferedSstable};
pub use owned::{OwnedTokens, TokenSet};
pub use read_snapshots::AsOf;
pub use reading::{PageRead, PartRead, RangeRead, ReadStep, SliceRead};
pub use records::{Change, ChangeKind, Records};
pub use scan::{PageBudget, Scan, ScanError, Scanned};
pub use scrub::{BlockId, DamagedBlock, ScrubJob, Scrubbed};
pub use secondary::{IndexJob, IndexRead, Indexed, SearchSpan, SecondariesByTable};
pub(crate) use secondary::{Rounds, SearchStep};
pub(crate) use settings::ReadPurge;
pub use settings::{ColumnsByTable, HorizonsByTable, SchemaSettings, Seals, SettingsByTable};
pub(crate) use shard::Circumstances;
pub use shard::lacking::{Comparison, Lacking};
pub use shard::{Footprint, HiddenBy, TableFootprint};
pub use shard::{Incoming, Shard, ShardBudget};
pub use sharding::Sharding;
pub use siblings::Siblings;
pub(crate) use sizes::add_sizes;
pub use sizes::{Item, Scope, Sizes};
pub use space::{SpaceRule, SpaceStatus};
pub(crate) use staging::marked_by;
pub use staging::{Staged, Staging, StagingError, StagingTerms};
pub use store::{Engine, ReplayReport, Used};
pub use survey::{SurveyJob, Surveyed};
pub(crate) use tables::unlisted_error;
pub use tables::{Outcome, TableFinding};

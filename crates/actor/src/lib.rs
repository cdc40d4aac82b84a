//! Additions to actix that every actor needs: bounded handles, supervisors, metrics, and the mailbox log.
//!
//! Every long-lived part of a node is an actix actor behind an `ActorRef`, which is bounded, metered and valid across
//! restarts. Only this crate uses actix's addresses and unbounded channels. See `docs/mechanism/actors.md` for delivery
//! and for what is dropped when.

mod actor_ref;
mod backlog;
mod child;
mod config;
mod context;
mod fan_in;
mod histogram;
pub mod limits;
mod line_budget;
mod live_log;
mod mailbox_log;
mod manual_restart;
mod metrics;
mod nursery;
mod observer;
mod orders;
mod rates;
mod registry;
mod reply;
mod report;
mod restart;
mod runner;
mod snapshot;
mod stats;
mod subscriber;
mod supervisor;
mod tap;
mod thread;
mod tunables;

// Exported with its derive, so that other crates need not depend on actix.
pub use actix::Message;
pub use actor_ref::{ActorRef, Ask, MailboxError, Refused};
pub use backlog::{Backlog, BacklogPage};
pub use child::{ChildSpec, Escalation, OnPanic, child, child_once, child_passing};
pub use config::{ActorConfig, Intensity, MailboxCapError, MailboxConfig};
pub use context::KulaContext;
pub use fan_in::FanIn;
pub use histogram::{HistogramCounts, Latencies};
pub use line_budget::LineBudget;
pub use live_log::{LevelError, LevelOverride, LiveLog};
pub use manual_restart::RestartError;
pub use metrics::METRICS_CONTENT_TYPE;
pub use nursery::{Nursery, NurseryError, NurseryRef};
pub use observer::{Observer, ObserverConfig, RescheduleLog};
pub use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};
pub use rates::{Rate, Rates};
pub use registry::Registry;
pub use reply::{Lost, Pending, Reply};
pub use report::{ActorReport, MailboxState, Wait};
pub use restart::{Backoff, Strategy};
pub use snapshot::Snapshot;
pub use stats::Stats;
pub use subscriber::Subscriber;
pub use supervisor::Supervisor;
pub use tap::{Tap, TappedMessage};
pub use thread::ActorThread;
pub use tunables::{Packed, Tunable, Tunables};

//! The searches behind `docs/mechanism/seal-model.md`. `--nocapture` shows counts and traces.

mod batches;
mod epochs;
mod guests;
mod horizons;
mod ranges;
mod restore;
mod short;
mod sstables;
mod verdicts;

//! `script`: statements and their results, as a person has read them. `model`: any query against a naive table. `stories`:
//! markers, the reads that are made, and bounds. `indexed`: queries by index against the same table. `narrowed`: replicas
//! that differ, and the costs of filters and views. `isolated`: pages beside a writer.

mod indexed;
mod isolated;
mod model;
mod narrowed;
mod script;
mod store;
mod stories;
mod views;

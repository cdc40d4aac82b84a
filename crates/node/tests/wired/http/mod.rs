//! The front end before a real node: what a client sees on the wire.

#[cfg(test)]
mod client;
#[cfg(test)]
mod connections;
#[cfg(test)]
mod dashboard;
#[cfg(test)]
mod data;
#[cfg(test)]
mod events;
#[cfg(test)]
mod garbage;
#[cfg(test)]
mod health;
#[cfg(test)]
mod listing;
#[cfg(test)]
mod operators;
#[cfg(test)]
mod pages;
#[cfg(test)]
mod peer;
#[cfg(test)]
mod pipelining;
#[cfg(test)]
mod readers;
#[cfg(test)]
mod roles;
#[cfg(test)]
mod stack;

//! Gossip over real connections: loopback, the real transport, and one supervisor tree per node.

#[cfg(test)]
mod house;
#[cfg(test)]
mod living;
#[cfg(test)]
#[path = "../../../transport/tests/nodes/stepped.rs"]
mod stepped;

//! The autoscaler with its provisioners, and in whole nodes.

mod kubernetes;
mod provisioners;
mod three_nodes;

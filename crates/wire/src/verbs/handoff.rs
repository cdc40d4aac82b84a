//! Messages with which the nodes that deliver hints to one target share its rate (`docs/mechanism/hints.md`).

use crate::verb::{Lane, Verb};
use serde::{Deserialize, Serialize};

/// Tells the receiver that the sender delivers hints to it. The answer is the sender's share of the receiver's `hints.rate`,
/// in bytes a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskHintRate;

impl Verb for AskHintRate {
    const CODE: u16 = 0x0601;
    const NAME: &'static str = "ask_hint_rate";
    const LANE: Lane = Lane::Request;
    type Answer = u64;
}

//! The messages that `__name__` accepts.

use kula_actor::Message;
#+peers
use kula_wire::{Lane, Service, Verb};
use serde::{Deserialize, Serialize};
#-

/// "Hello", so many times. From any actor of the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct Greet {
    pub times: u64,
}
#+peers

/// How many greetings another node was given. A changed message is a new one, with a new code: nodes of two versions may meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountIs {
    pub greetings: u64,
}

/// Chosen for this actor alone: its messages go to the same actor of the other node.
const NUMBER: u8 = __number__;

impl Verb for CountIs {
    const CODE: u16 = Service::added_code(NUMBER, 1);
    const NAME: &'static str = "__name___count_is";
    const LANE: Lane = Lane::Request;
    type Answer = ();
}
#-

//! Asks every member a question whose answer is JSON, and keeps the reason for each answer that is missing.

use crate::{Operator, by_number, limits};
use kula_transport::TransportError;
use kula_wire::{Blob, Verb};
use serde::{Serialize, de::DeserializeOwned};

/// The reason why a member's figures are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Gap {
    /// This node has no connection to the member.
    Unreachable,
    /// No answer came in time, or it cannot be read.
    Silent,
    /// The member, or this node, is at its bound for such questions.
    Busy,
}

pub(crate) struct Gathered<T> {
    pub name: String,
    pub answer: Result<T, Gap>,
}

/// A member without an answer.
#[derive(Debug, Serialize)]
pub(crate) struct Missing {
    pub name: String,
    pub gap: Gap,
}

/// The members' answers, each with its member's name, and the members without one.
pub(crate) struct Answers<T> {
    pub given: Vec<(String, T)>,
    pub missing: Vec<Missing>,
}

impl Gap {
    pub fn of(error: TransportError) -> Gap {
        match error {
            TransportError::NotConnected => Gap::Unreachable,
            TransportError::UnknownVerb { .. }
            | TransportError::Lost
            | TransportError::Overloaded(_)
            | TransportError::Expired
            | TransportError::TooLarge { .. }
            | TransportError::TimedOut
            | TransportError::Malformed => Gap::Silent,
        }
    }
}

impl Operator {
    /// This node's answer and those of the other members, by name.
    pub(crate) async fn gather<T: DeserializeOwned>(&self, own: T, ask: &impl Verb<Answer = Blob>) -> Vec<Gathered<T>> {
        let mut all = vec![Gathered { name: self.node_name().into(), answer: Ok(own) }];
        for (node, answer) in self.ask_members(ask, limits::GATHER_TIMEOUT).await {
            let read = |json: Blob| serde_json::from_slice(&json.0).map_err(|_| Gap::Silent);
            all.push(Gathered { name: self.name_of(node), answer: answer.map_err(Gap::of).and_then(read) });
            // The thread serves requests too, which must not wait for the JSON of a whole cluster.
            tokio::task::yield_now().await;
        }
        all.sort_by_cached_key(|member| by_number(&member.name));
        all
    }

    /// As `gather`, with the members that gave no answer apart.
    pub(crate) async fn gather_apart<T: DeserializeOwned>(&self, own: T, ask: &impl Verb<Answer = Blob>) -> Answers<T> {
        let mut answers = Answers { given: Vec::new(), missing: Vec::new() };
        for Gathered { name, answer } in self.gather(own, ask).await {
            match answer {
                Ok(answer) => answers.given.push((name, answer)),
                Err(gap) => answers.missing.push(Missing { name, gap }),
            }
        }
        answers
    }
}

/// An answer in the form that `gather` reads.
pub(crate) fn encoded(answer: &impl Serialize) -> Blob {
    Blob(serde_json::to_vec(answer).unwrap_or_default().into())
}

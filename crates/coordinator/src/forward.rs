//! Writes for several owners in another data centre: one of these owners gets the mutation and passes it on
//! (`docs/mechanism/replication.md`, Data centres). Sends nothing itself.
//!
//! The life of a write knows nothing of this: each owner's request is answered by that owner, or is lost. A request
//! whose forwarder fails goes to its owner directly, which is harmless because a mutation may be applied twice.

use kula_actor::{Lost, Reply};
use kula_replica::{
    ReplicaError, ReplicaRequest, Response,
    forward::{Delivery, mutation_of},
};
use kula_types::{Map, NodeId, Token};

/// A request, and the node that must serve it.
#[derive(Debug)]
pub(crate) struct Addressed {
    pub owner: NodeId,
    pub token: Token,
    pub request: ReplicaRequest,
}

/// The requests of one write for the owners of one data centre. There are at least two.
#[derive(Debug)]
pub(crate) struct Group {
    pub forwarder: NodeId,
    pub requests: Vec<Addressed>,
}

/// The ways of some requests.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub direct: Vec<Addressed>,
    pub forwarded: Vec<Group>,
}

/// Finds the requests that bring one write to one data centre. Each request comes with the name of its owner's data
/// centre, which is not this node's.
pub(crate) fn route<'a>(requests: impl IntoIterator<Item = (&'a str, Addressed)>) -> Routes {
    let mut routes = Routes::default();
    // A mutation is encoded once, so the requests of one write share its buffer.
    let mut group_of: Map<(&str, *const u8), usize> = Map::default();
    let mut groups: Vec<Vec<Addressed>> = Vec::new();
    for (dc, addressed) in requests {
        let Some(mutation) = mutation_of(&addressed.request) else {
            routes.direct.push(addressed);
            continue;
        };
        let index = *group_of.entry((dc, mutation.as_ptr())).or_insert(groups.len());
        match groups.get_mut(index) {
            Some(group) => group.push(addressed),
            None => groups.push(vec![addressed]),
        }
    }
    for mut requests in groups {
        if requests.len() == 1 {
            routes.direct.append(&mut requests);
            continue;
        }
        // The token spreads the work over the owners.
        requests.sort_by_key(|addressed| addressed.owner);
        let index = usize::try_from(requests[0].token.to_unsigned() % requests.len() as u64).unwrap_or(0);
        routes.forwarded.push(Group { forwarder: requests[index].owner, requests });
    }
    routes
}

/// Requests that forwarders have not answered yet. Transport answers each by its deadline, and bounds their number.
#[derive(Debug)]
pub(crate) struct Awaited {
    next: u64,
    requests: Map<u64, Forwarding>,
}

#[derive(Debug)]
struct Forwarding {
    forwarder: NodeId,
    addressed: Addressed,
}

impl Awaited {
    /// `first` is random, so that no forwarder takes a write of this process for one of an earlier process.
    pub fn new(first: u64) -> Self {
        Awaited { next: first, requests: Map::default() }
    }

    /// A number that this process has not used.
    pub fn number(&mut self) -> u64 {
        self.next = self.next.wrapping_add(1);
        self.next
    }

    /// Returns the number by which `take` finds the request.
    pub fn insert(&mut self, forwarder: NodeId, addressed: Addressed) -> u64 {
        let number = self.number();
        self.requests.insert(number, Forwarding { forwarder, addressed });
        number
    }

    /// Removes a waiting request; None if it was sent another way meanwhile.
    pub fn take(&mut self, number: u64) -> Option<Addressed> {
        self.requests.remove(&number).map(|forwarding| forwarding.addressed)
    }

    /// Takes the requests that this node was to pass on to others. Its own stay, because it may still answer them.
    pub fn take_through(&mut self, node: NodeId) -> Vec<Addressed> {
        let is_through = |forwarding: &Forwarding| forwarding.forwarder == node && forwarding.addressed.owner != node;
        self.requests.extract_if(|_, forwarding| is_through(forwarding)).map(|(_, taken)| taken.addressed).collect()
    }
}

/// Answers a forwarded request, or returns it if it must be sent to its owner directly.
pub(crate) fn conclude(mut addressed: Addressed, delivery: Delivery) -> Option<Addressed> {
    match delivery {
        Delivery::Answered(answer) => {
            addressed.request.reply.send(answer);
            None
        }
        Delivery::NotSent => Some(addressed),
        Delivery::Unknown => {
            let reply = addressed.request.reply;
            // A refusal says that the owner lacks the write, but the first send may reach it. So only an acknowledgement
            // is passed on; a dropped reply means *unknown*.
            addressed.request.reply = Reply::new(move |answer: Result<Result<Response, ReplicaError>, Lost>| {
                if let Ok(Ok(outcome)) = answer {
                    reply.send(Ok(outcome));
                }
            });
            Some(addressed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node;
    use bytes::Bytes;
    use kula_replica::{Fence, Origin, ReplicaOp};
    use kula_types::Mono;
    use std::sync::mpsc;

    const CLIENT: Origin = Origin::Client { began: None, basis: None };

    fn addressed(owner: usize, token: i64, mutation: &Bytes, origin: Origin) -> Addressed {
        let (op, reply) = (ReplicaOp::Apply { mutation: mutation.clone(), origin }, Reply::ignored());
        let request = ReplicaRequest::new(Fence::of(1), Mono::default(), op, reply);
        Addressed { owner: node(owner), token: Token(token), request }
    }

    fn owners(requests: &[Addressed]) -> Vec<NodeId> {
        requests.iter().map(|addressed| addressed.owner).collect()
    }

    #[test]
    fn a_write_has_one_forwarder_in_each_data_centre_with_several_owners() {
        let (one, other) = (Bytes::from(vec![1; 9]), Bytes::from(vec![2; 9]));
        let Routes { direct, forwarded } = route([
            ("dc2", addressed(3, 0, &one, CLIENT)),
            ("dc2", addressed(3, 1, &other, CLIENT)),
            ("dc2", addressed(2, 0, &one, CLIENT)),
            ("dc2", addressed(2, 1, &other, CLIENT)),
            ("dc2", addressed(4, 0, &one, Origin::Repair(kula_types::SealVersion(0)))),
            ("dc3", addressed(5, 0, &one, CLIENT)),
        ]);
        assert_eq!(owners(&direct), [node(4), node(5)]);
        let [first, second] = &forwarded[..] else { panic!("{forwarded:?}") };
        for (group, mutation) in [(first, &one), (second, &other)] {
            assert_eq!(owners(&group.requests), [node(2), node(3)]);
            assert!(group.requests.iter().all(|addressed| mutation_of(&addressed.request) == Some(mutation)));
        }
        assert_ne!(first.forwarder, second.forwarder);
    }

    /// The answer that a write gets after this result of forwarding, if the owner gives `direct` when it is asked again.
    fn answer(delivery: Delivery, direct: Result<Response, ReplicaError>) -> String {
        let (sender, answers) = mpsc::channel();
        let mut sent = addressed(2, 0, &Bytes::new(), CLIENT);
        sent.request.reply = Reply::new(move |answer| sender.send(format!("{answer:?}")).unwrap());
        if let Some(again) = conclude(sent, delivery) {
            again.request.reply.send(direct);
        }
        answers.try_recv().unwrap()
    }

    #[test]
    fn an_owner_that_a_dead_forwarder_may_have_reached_never_counts_as_refusing() {
        assert_eq!(answer(Delivery::Answered(Err(ReplicaError::Behind)), Ok(Response::Applied)), "Ok(Err(Behind))");
        assert_eq!(answer(Delivery::NotSent, Err(ReplicaError::Unreachable)), "Ok(Err(Unreachable))");
        assert_eq!(answer(Delivery::Unknown, Ok(Response::Applied)), "Ok(Ok(Applied))");
        assert_eq!(answer(Delivery::Unknown, Err(ReplicaError::Unreachable)), "Err(Lost)");
    }

    #[test]
    fn requests_through_a_suspected_forwarder_are_taken_once() {
        let mut awaited = Awaited::new(u64::MAX);
        let mut insert = |forwarder, owner| awaited.insert(node(forwarder), addressed(owner, 0, &Bytes::new(), CLIENT));
        let numbers = [insert(2, 2), insert(2, 3), insert(3, 4)];
        assert_eq!(owners(&awaited.take_through(node(2))), [node(3)]);
        assert_eq!(numbers.map(|number| awaited.take(number).is_some()), [true, false, true]);
    }
}

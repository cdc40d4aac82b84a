//! Stories of requests: who is asked, when, and how it ends.

use super::{ring::tests::answer, *};
use crate::limits::{HEDGE_AFTER_FIRST, RETRIES_SAVED_MAX};

/// A machine that knows the ring of `ring::tests::answer`, whose nodes have proved who they are.
struct Story {
    machine: Machine,
    now: Mono,
    kv: Name,
}

const KEY: &[u8] = b"123";
const TIMEOUT: Duration = Duration::from_secs(5);
const REFUSED: Outcome = Outcome::Refused { applied: Applied::No, retry_after: Duration::ZERO };

impl Story {
    fn with_ring() -> Self {
        let mut story = Story::through("balancer:7080");
        let ring = Ring::parse(answer().to_string().as_bytes(), 7080).unwrap();
        let members = story.machine.learn(story.now, &story.kv, ring).unwrap();
        members.iter().for_each(|member| story.machine.prove(member));
        story
    }

    fn through(address: &str) -> Self {
        let machine = Machine::new(vec![address.into()]);
        Story { machine, now: Mono::from_millis(0), kv: "kv".parse().unwrap() }
    }

    fn begin(&mut self, kind: Kind) -> Call {
        self.begin_at(kind, None)
    }

    fn begin_at(&mut self, kind: Kind, preferred: Option<&Address>) -> Call {
        let key = PartitionKey::copy_from(KEY);
        let subject = Subject { kind, keyspace: &self.kv, key: Some(&key), preferred, is_local: false };
        self.machine.begin(self.now, &subject, self.now.after(TIMEOUT))
    }

    /// The attempt that is due now.
    fn attempt(&mut self, call: &mut Call) -> Option<Address> {
        self.machine.attempt(self.now, call)
    }

    /// Waits until an attempt is due.
    fn next(&mut self, call: &mut Call) -> Option<Address> {
        self.now = call.due()?.max(self.now);
        self.attempt(call)
    }

    fn end(&mut self, call: &mut Call, address: &Address, outcome: Outcome) -> bool {
        self.machine.end(self.now, call, address, outcome, 0.0)
    }

    fn read(&mut self) -> Address {
        let mut call = self.begin(Kind::Read);
        let address = self.attempt(&mut call).unwrap();
        assert!(self.end(&mut call, &address, Outcome::Answered));
        address
    }
}

#[test]
fn owners_take_turns_and_a_write_goes_to_the_one_that_answered_the_read() {
    let mut story = Story::with_ring();
    let owners: Vec<Address> = ["10.0.0.0:7080", "10.0.0.1:7080"].map(Address::from).into();
    let mut read = [story.read(), story.read()];
    read.sort();
    assert_eq!(read[..], owners);
    for owner in &owners {
        for _ in 0..3 {
            let mut call = story.begin_at(Kind::Write, Some(owner));
            assert_eq!(story.attempt(&mut call).as_ref(), Some(owner));
        }
    }
}

#[test]
fn a_slow_read_is_sent_to_another_owner_and_the_first_answer_counts() {
    let mut story = Story::with_ring();
    let mut call = story.begin(Kind::Read);
    let slow = story.attempt(&mut call).unwrap();
    assert_eq!(story.attempt(&mut call), None);
    let other = story.next(&mut call).unwrap();
    assert_eq!(story.now.since(Mono::default()), HEDGE_AFTER_FIRST);
    assert_ne!(slow, other);
    assert!(story.end(&mut call, &other, Outcome::Answered));
}

#[test]
fn a_node_that_stands_still_steps_aside_after_three_reads() {
    let mut story = Story::with_ring();
    let still = story.read();
    let mut asked = 0;
    for _ in 0..100 {
        let mut call = story.begin(Kind::Read);
        let first = story.attempt(&mut call).unwrap();
        let answers = if first == still { story.next(&mut call).unwrap() } else { first.clone() };
        asked += usize::from(first == still);
        assert!(story.end(&mut call, &answers, Outcome::Answered));
    }
    assert!((3..10).contains(&asked), "{asked} of 100 reads waited for it");
}

#[test]
fn a_dead_owner_costs_no_budget_and_is_not_asked_again_at_once() {
    let mut story = Story::with_ring();
    let mut call = story.begin(Kind::Write);
    let dead = story.attempt(&mut call).unwrap();
    assert!(!story.end(&mut call, &dead, Outcome::Away));
    assert_eq!(call.applied(Applied::No), Applied::No);
    let other = story.attempt(&mut call).unwrap();
    assert!(story.end(&mut call, &other, Outcome::Answered));
    assert!((0..10).all(|_| story.read() != dead));
}

#[test]
fn a_write_without_an_answer_is_unknown_whatever_comes_after_it() {
    let mut story = Story::with_ring();
    let mut call = story.begin(Kind::Write);
    for outcome in [Outcome::Lost, REFUSED, REFUSED] {
        let address = story.next(&mut call).unwrap();
        assert!(!story.end(&mut call, &address, outcome));
    }
    assert_eq!((call.due(), call.applied(Applied::No)), (None, Applied::Unknown));
    let mut call = story.begin(Kind::Write);
    for _ in 0..ATTEMPTS_MAX {
        let address = story.next(&mut call).unwrap();
        assert!(!story.end(&mut call, &address, REFUSED));
    }
    assert_eq!((call.due(), call.applied(Applied::No)), (None, Applied::No));
}

#[test]
fn a_write_that_must_not_become_two_is_sent_again_only_if_no_node_has_it() {
    let mut story = Story::with_ring();
    let mut call = story.begin(Kind::WriteOnce);
    let address = story.attempt(&mut call).unwrap();
    assert_eq!(call.due(), None, "however slow the node is");
    assert!(!story.end(&mut call, &address, REFUSED));
    let address = story.next(&mut call).unwrap();
    assert!(!story.end(&mut call, &address, Outcome::Lost));
    assert_eq!((call.due(), call.applied(Applied::No)), (None, Applied::Unknown));
}

#[test]
fn a_batch_goes_to_owners_of_its_keys_and_around_silent_ones() {
    let mut story = Story::with_ring();
    // One key of each quarter of the ring, in its order; partition i belongs to the nodes i and i + 1.
    let ring = Ring::parse(answer().to_string().as_bytes(), 7080).unwrap();
    let first = |key: &PartitionKey| ring.owners(key).next().unwrap().address.to_string();
    let all: Vec<PartitionKey> = (0..64).map(|number: u32| PartitionKey::copy_from(&number.to_be_bytes())).collect();
    let of = |node: usize| all.iter().find(|key| first(key) == format!("10.0.0.{node}:7080")).unwrap().clone();
    let keys: Vec<PartitionKey> = (0..4).map(of).collect();
    let owned = |group: &Group| {
        let owns = |&index: &usize| ring.owners(&keys[index]).any(|owner| Some(&owner.address) == group.owner.as_ref());
        group.indices.iter().all(owns)
    };
    for _ in 0..5 {
        let groups = story.machine.split(story.now, &story.kv, &keys);
        let mut indices: Vec<usize> = groups.iter().flat_map(|group| group.indices.clone()).collect();
        indices.sort_unstable();
        assert!(indices == [0, 1, 2, 3] && groups.len() < 4 && groups.iter().all(owned), "{groups:?}");
    }
    for node in [0, 1] {
        story.machine.addresses.failed(&format!("10.0.0.{node}:7080"), story.now);
    }
    let groups = story.machine.split(story.now, &story.kv, &keys);
    assert_eq!(groups.last(), Some(&Group { owner: None, indices: vec![0] }), "its owners are silent");
    let other: Name = "other".parse().unwrap();
    assert_eq!(story.machine.split(story.now, &other, &keys).len(), 1, "the ring is not known");
}

#[test]
fn a_cluster_in_trouble_gets_a_tenth_more_requests_and_no_more() {
    let mut story = Story::with_ring();
    let mut attempts = 0;
    for _ in 0..10_000 {
        let mut call = story.begin(Kind::Read);
        while let Some(address) = story.next(&mut call) {
            attempts += 1;
            assert!(!story.end(&mut call, &address, REFUSED));
        }
    }
    assert!((11_000..=11_000 + RETRIES_SAVED_MAX).contains(&attempts), "{attempts}");
}

#[test]
fn with_one_address_everything_goes_through_it_and_retries_wait() {
    let mut story = Story::through("balancer:80");
    let mut call = story.begin(Kind::Write);
    for waited in [0, 100, 300] {
        let address = story.next(&mut call).unwrap();
        assert_eq!((&*address, story.now), ("balancer:80", Mono::from_millis(waited)));
        assert!(!story.end(&mut call, &address, REFUSED));
    }
    assert_eq!(call.due(), None);
}

#[test]
fn members_that_proved_nothing_get_no_requests() {
    let mut story = Story::through("balancer:80");
    let ring = Ring::parse(answer().to_string().as_bytes(), 80).unwrap();
    let kv = story.kv.clone();
    assert_eq!(story.machine.learn(story.now, &kv, ring).unwrap().len(), 4);
    assert!((0..10).all(|_| &*story.read() == "balancer:80"));
}

#[test]
fn nothing_begins_after_the_deadline() {
    let mut story = Story::through("n1:7080");
    let mut call = story.begin(Kind::Read);
    let address = story.attempt(&mut call).unwrap();
    story.now = story.now.after(TIMEOUT);
    assert_eq!(story.attempt(&mut call), None);
    assert!(!story.end(&mut call, &address, Outcome::Lost));
    assert_eq!(call.due(), None);
}

#[test]
fn a_batch_is_sent_again_after_a_failure_and_never_beside_itself() {
    let mut story = Story::with_ring();
    let mut call = story.begin(Kind::Batch);
    let address = story.attempt(&mut call).unwrap();
    assert_eq!(call.due(), None, "however slow the node is");
    assert!(!story.end(&mut call, &address, Outcome::Lost));
    assert!(story.next(&mut call).is_some());
}

#[test]
fn a_local_request_goes_only_to_the_given_addresses() {
    let (mut story, key) = (Story::with_ring(), PartitionKey::copy_from(KEY));
    let subject = Subject { kind: Kind::Page, keyspace: &story.kv, key: Some(&key), preferred: None, is_local: true };
    let mut call = story.machine.begin(story.now, &subject, story.now.after(TIMEOUT));
    for _ in 0..2 {
        let address = story.next(&mut call).unwrap();
        assert_eq!(&*address, "balancer:7080");
        story.end(&mut call, &address, REFUSED);
    }
}

//! The part of a copy that a replica lacks changes it as the whole does, and restored mutations are known by their ids.

use kula_lattice::{Join, Mutation, Partition, RestoredGroup, RestoredId};
use kula_testkit::{
    Random,
    lattice::{history, mutation},
    property,
};
use kula_types::DecoratedKey;
use proptest::prelude::*;

fn joined(one: &Partition, other: &Partition) -> Partition {
    let mut both = one.clone();
    both.join(other.clone());
    both
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn the_lacking_part_has_all_news_of_a_copy_and_nothing_if_there_is_none(history in history(12), seed in any::<u64>()) {
        let mut random = Random::new(seed);
        let [copy, read, unread] = [(); 3].map(|()| {
            history.deltas().filter(|_| random.percent(50)).fold(Partition::default(), |all, it| joined(&all, it))
        });
        let part = copy.clone().lacking_in(&read);
        for held in [joined(&read, &unread), read.clone()] {
            prop_assert_eq!(joined(&held, &part).digest(None), joined(&held, &copy).digest(None));
        }
        prop_assert_eq!(copy.clone().lacking_in(&joined(&read, &copy).normal(None)), Partition::default());
        prop_assert!(part.floor.is_none() || part.floor > read.floor);
    }

    #[test]
    fn restored_ids_are_equal_only_for_equal_groups_of_one_attempt(writes in prop::collection::vec(mutation(), 2..5)) {
        let ids = |writes: &[Mutation], attempt| {
            let mut group = RestoredGroup::default();
            for write in writes {
                group.add(write.table, DecoratedKey::new(write.token, write.key.clone()), write.delta.clone());
            }
            Vec::from_iter(group.finish(attempt).zip(writes).map(|(encoded, write)| {
                let (decoded, id) = (Mutation::decode(&encoded).unwrap(), RestoredId::of_encoded(&encoded));
                assert_eq!((RestoredId::of(&decoded), decoded.delta), (id, write.delta.clone().pruned()));
                assert_eq!(RestoredId::of_encoded(&write.encode()), RestoredId::of(write).filter(|_| write.mid.epoch() == 0));
                id.unwrap()
            }))
        };
        let first = ids(&writes, 1);
        prop_assert!(first == ids(&writes, 1) && first[1] == RestoredId { index: 1, ..first[0] }, "{:?}", first);
        prop_assert!(first[0] != ids(&writes, 2)[0] && first[0] != ids(&writes[..1], 1)[0]);
    }
}

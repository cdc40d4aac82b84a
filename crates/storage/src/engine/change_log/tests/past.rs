//! Reads up to past times, against the times at which the writes were acknowledged.

use super::*;

#[test]
fn a_page_of_the_past_has_no_later_write_and_all_that_it_promises() {
    for seed in 0..20 {
        let (mut node, mut random) =
            (Node::start(&SimDisk::new(seed), SyncMode::Group {}, Loss::Refuse), Random::new(seed));
        let (mut from, mut acknowledged) = (ChangesFrom::End, Vec::new());
        node.read(&mut from);
        for _ in 0..12 {
            node.now += random.below(9) as i64;
            // Release 0.3.0 announces no batch.
            if acknowledged.is_empty() || seed % 2 == 0 || random.below(2) == 0 {
                node.changes.announce_batch(at(node.now));
            }
            for _ in 0..=random.below(4) {
                acknowledged.push(at(node.now));
                node.write(acknowledged.len() as u64);
                node.now += random.below(2) as i64;
            }
            node.step(CommitLogEvent::PassOnChanges);
            // The queue may have several batches, which are announced as one.
            let until = node.queue.last().unwrap().1;
            node.queue = vec![(node.queue.drain(..).flat_map(|(changes, _)| changes).collect(), until)];
            node.copy();
        }
        let (mut second, mut count) = (0, 0);
        while second <= node.now {
            let mut query = ChangeQuery::new(from, TABLE, Token::MIN..=Token::MAX, 500);
            query.until = Some(at(second));
            let page = node.changes.read(&query).unwrap().unwrap();
            (from, count) = (ChangesFrom::After(page.last), count + page.changes.len());
            let (past, (read, unread)) = (page.past.unwrap(), acknowledged.split_at(count));
            assert!(read.iter().all(|time| *time <= at(second)), "seed {seed}");
            if past.is_last {
                assert!(unread.iter().all(|time| Some(*time) >= past.whole_until), "seed {seed}");
                assert!(seed % 2 == 1 || past.whole_until >= Some(at(second - 4)), "seed {seed}");
                second += 1;
            }
        }
        assert_eq!(count, acknowledged.len());
    }
}

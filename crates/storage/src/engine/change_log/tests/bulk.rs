//! Bulk changes cost no other table its log, and the reader of a quiet table reads no record.

use super::*;

const BIG: TableId = TableId([8; 16]);
const TOTAL: u64 = 120 << 10;

fn start(disk: &SimDisk) -> Node {
    let mut node = Node::start(disk, SyncMode::Group {}, Loss::Refuse);
    node.changes.configure(ChangeLogConfig { total: TOTAL, ..ChangeLogConfig::default() });
    node.changes.trim(at(0));
    node
}

/// Logs the three mutations from this number on.
fn log(node: &mut Node, table: TableId, first: u64, kind: ChangeKind) {
    let encoded = [0, 1, 2].map(|it| Mutation { table, ..Mutation::decode(&mutation(first + it)).unwrap() }.encode());
    node.step(CommitLogEvent::Append { records: Records::new(0, &encoded, &[(0, kind), (1, kind), (2, kind)]) });
}

fn settle(node: &mut Node) {
    node.step(CommitLogEvent::PassOnChanges);
    node.copy();
    node.changes.trim(at(0));
}

/// Reads one page of the big table, as a reader for which a restore waits.
fn page(node: &mut Node, from: ChangesFrom, now: Mono) -> ChangePage {
    let mut query = ChangeQuery::new(from, BIG, Token::MIN..=Token::MAX, 1);
    query.reader = Some(1);
    node.changes.heard(&query, now);
    node.changes.read(&query).unwrap().unwrap()
}

#[test]
fn bulk_changes_beyond_the_bound_leave_a_hole_only_in_their_own_table_through_crashes() {
    for seed in 0..8 {
        let (mut random, mut disk) = (Random::new(seed), SimDisk::new(seed));
        let (mut node, mut written) = (start(&disk), BTreeSet::new());
        for turn in 0..160 {
            log(&mut node, BIG, 1 + 3 * turn, ChangeKind::Bulk);
            if turn % 40 == 0 {
                log(&mut node, TABLE, 1 + turn, *random.pick(&[ChangeKind::Write, ChangeKind::Bulk]));
                written.extend(1 + turn..4 + turn);
            }
            if turn == 80 {
                disk = disk.crash(Survivors::Torn(random.next()));
                node = start(&disk);
            } else if random.percent(30) {
                settle(&mut node);
                assert!(node.changes.status().bytes <= TOTAL + TOTAL / 8, "seed {seed}");
            }
        }
        let (numbers, has_hole) = node.read(&mut ChangesFrom::Beginning);
        assert_eq!((BTreeSet::from_iter(numbers), has_hole), (written, false), "seed {seed}");
        assert!(page(&mut node, ChangesFrom::Beginning, Mono::default()).has_hole, "seed {seed}");
        (1..30).for_each(|turn| node.changes.trim(at(turn * 10 * 3_600)));
        assert_eq!(disk.list("changes-bulk").unwrap(), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_restore_waits_for_a_slow_reader_which_misses_nothing_but_not_for_one_that_stands_still() {
    let (mut node, now) = (start(&SimDisk::new(1)), Mono::default());
    settle(&mut node);
    let mut from = ChangesFrom::After(page(&mut node, ChangesFrom::End, now).last);
    let (mut written, mut read) = (0, 0);
    page(&mut node, from, now);
    while written < 450 || node.changes.lagging_tables().is_empty() {
        if node.changes.lagging_tables().is_empty() {
            log(&mut node, BIG, 1 + written, ChangeKind::Bulk);
            settle(&mut node);
            written += 3;
            continue;
        }
        let page = page(&mut node, from, now);
        for change in &page.changes {
            read += 1;
            assert_eq!((Mutation::decode(change).unwrap().mid.seq(), page.has_hole), (read, false));
        }
        from = ChangesFrom::After(page.last);
    }
    assert!(read > 300, "{read}");
    (0..30).for_each(|_| log(&mut node, BIG, 1, ChangeKind::Bulk));
    settle(&mut node);
    for (seconds, lagging) in [(0, vec![BIG]), (599, vec![BIG]), (601, Vec::new()), (602, Vec::new())] {
        let now = now.after(Duration::from_secs(seconds));
        page(&mut node, from, now);
        node.changes.age_readers(now);
        assert_eq!(node.changes.lagging_tables(), lagging, "{seconds} s");
    }
    // The reader takes another page, and then its stream closes.
    let now = now.after(Duration::from_secs(603));
    let next = ChangesFrom::After(page(&mut node, from, now).last);
    page(&mut node, next, now);
    page(&mut node, ChangesFrom::End, now);
    page(&mut node, from, now);
    for (seconds, lagging) in [(29, vec![BIG]), (31, Vec::new())] {
        node.changes.age_readers(now.after(Duration::from_secs(seconds)));
        assert_eq!(node.changes.lagging_tables(), lagging, "{seconds} s after the end");
    }
}

#[test]
fn a_bulk_file_that_is_damaged_or_cannot_be_written_is_a_hole_only_in_its_table() {
    for is_written in [true, false] {
        let disk = SimDisk::new(1);
        let mut node = start(&disk);
        node.write(1);
        settle(&mut node);
        log(&mut node, BIG, 1, ChangeKind::Bulk);
        if !is_written {
            disk.inject(Target::Write, 0, Fault::Io);
        }
        settle(&mut node);
        if is_written {
            disk.flip_bit(&format!("changes-bulk/{}", disk.list("changes-bulk").unwrap()[0]), 200, 0).unwrap();
        }
        assert!(page(&mut node, ChangesFrom::Beginning, Mono::default()).has_hole);
        assert_eq!(node.read(&mut ChangesFrom::Beginning), (vec![1], false));
    }
}

#[test]
fn the_reader_of_a_quiet_table_needs_no_sync_and_no_file() {
    let disk = SimDisk::new(1);
    let (mut node, mut from) = (start(&disk), ChangesFrom::Beginning);
    node.write(1);
    node.read(&mut from);
    log(&mut node, BIG, 1, ChangeKind::Write);
    assert!(node.commits.has_passed_on(TABLE) && !node.commits.has_passed_on(BIG));
    settle(&mut node);
    segments(&disk).iter().for_each(|name| disk.unlink(name).unwrap());
    assert!(page(&mut node, from, Mono::default()).has_hole);
    assert_eq!(node.read(&mut from), (Vec::new(), false));
}

#[test]
fn a_pointer_has_these_bytes_and_no_others_decode() {
    let tokens = Token(-1)..=Token(1);
    let pointer = record::Pointer { table: BIG, tokens, file: 2, segment: 3, offset: 4, checksum: 5, bytes: 6 };
    let bytes = pointer.encode();
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let words = "ffffffffffffffff01000000000000000200000000000000030000000000000004000000000000000500000000000000";
    assert_eq!(text, format!("80{}{words}06000000", "08".repeat(16)));
    assert_eq!((record::Pointer::decode(&bytes), Mutation::address_of(&bytes)), (Some(pointer), None));
    assert!((0..bytes.len()).all(|length| record::Pointer::decode(&bytes[..length]).is_none()));
}

#[test]
fn bulk_changes_that_a_stream_has_just_read_stay_for_its_resume() {
    let (mut node, now) = (start(&SimDisk::new(1)), Mono::default());
    settle(&mut node);
    let head = |node: &Node| ChangesFrom::After(node.changes.open.as_ref().unwrap().durable);
    let stored = ChangeQuery::new(head(&node), BIG, Token::MIN..=Token::MAX, 1);
    page(&mut node, stored.from, now);
    (0..100).for_each(|_| log(&mut node, BIG, 1, ChangeKind::Bulk));
    settle(&mut node);
    for (seconds, has_hole) in [(1, false), (31, false), (62, true)] {
        let from = head(&node);
        page(&mut node, from, now.after(Duration::from_secs(seconds)));
        node.changes.trim(at(0));
        assert_eq!(node.changes.read(&stored).unwrap().unwrap().has_hole, has_hole, "{seconds} s");
    }
}

#[test]
fn the_archive_gets_the_name_of_a_restored_table_in_place_of_a_hole() {
    let mut node = start(&SimDisk::new(1));
    node.write(1);
    for _ in 0..160 {
        log(&mut node, BIG, 1, ChangeKind::Bulk);
        settle(&mut node);
    }
    let mut query = ChangeQuery::of_tables(ChangesFrom::Beginning, Arc::new([TABLE, BIG].into()), usize::MAX);
    for (table, until, is_named) in
        [(BIG, Timestamp::MAX, true), (BIG, Timestamp::MIN, false), (TABLE, Timestamp::MAX, false)]
    {
        query.restored_until = [(table, until)].into();
        let page = node.changes.read(&query).unwrap().unwrap();
        let lost = page.changes.iter().find_map(|it| LostRows::decode(it)).map(|it| it.table);
        assert_eq!((lost, page.has_hole), (is_named.then_some(BIG), !is_named));
        assert!(page.changes.contains(&mutation(1)));
    }
    query.from = ChangesFrom::After(node.changes.open.as_ref().unwrap().durable);
    page(&mut node, query.from, Mono::default());
    for (reader, tokens) in [(2, Token::MIN..=Token(-1)), (3, Token(0)..=Token::MAX)] {
        assert_eq!(node.changes.unfollowed_tables(), [BIG]);
        (query.reader, query.tokens) = (Some(reader), tokens);
        node.changes.heard(&query, Mono::default());
    }
    assert!(node.changes.unfollowed_tables().is_empty());
}

#[test]
fn lost_rows_have_these_bytes() {
    let lost = LostRows { table: BIG, logged: Timestamp::from_micros(5).ok() };
    assert_eq!(lost.encode(), [&[0x81_u8][..], &[8; 16], &[5, 0, 0, 0, 0, 0, 0, 0]].concat());
    assert_eq!((LostRows::decode(&lost.encode()), LostRows::decode(&mutation(1))), (Some(lost), None));
}

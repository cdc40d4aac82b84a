package main

import (
	"fmt"
	"log"
	"strings"
)

// unreadableRow checks that a row over the threshold of tombstones costs nothing else, and that the same command takes it up.
func (t trial) unreadableRow() {
	const name = "kula_unreadable"
	t.createKeyspace(t.source, name)
	var elements []string
	for number := range tombstoneThreshold + 1 {
		elements = append(elements, fmt.Sprint(number))
	}
	for _, table := range []string{"a", "b"} {
		t.run(t.source, "CREATE TABLE "+name+"."+table+" (k int, c int, e set<int>, PRIMARY KEY (k, c))")
		for row := range 50 {
			t.run(t.source, fmt.Sprintf("INSERT INTO %s.%s (k, c) VALUES (%d, %d)", name, table, row/10, row%10))
		}
	}
	t.run(t.source, "UPDATE "+name+".a SET e = e - {"+strings.Join(elements, ", ")+"} WHERE k = 3 AND c = 4")
	for _, command := range []string{"copy", "verify"} {
		result := t.kula("migrate", command, "--from", t.from, "--keyspace", name, "--parallel", "1", "--row-ttl", "none")
		a, b := result.ByTable[0], result.ByTable[1]
		if result.code != 1 || !strings.Contains(result.errors, "K0923") || a.Written+a.Equal != 49 || b.Written+b.Equal != 50 || len(a.Unread) != 1 ||
			!strings.HasSuffix(a.Unread[0].Where, "c = 4") || !strings.Contains(a.Unread[0].Why, "tombstone_failure_threshold") {
			log.Fatalf("%s of an unreadable row: %+v", command, result)
		}
	}
	// The delete removes the tombstones. The other row lies in a part that is done, which the next copy must not read again.
	t.run(t.source, "DELETE FROM "+name+".a WHERE k = 3 AND c = 4", "INSERT INTO "+name+".a (k, c) VALUES (3, 4)", "INSERT INTO "+name+".a (k, c) VALUES (3, 77)")
	if result := t.kula("migrate", "copy", "--from", t.from, "--keyspace", name, "--parallel", "1", "--row-ttl", "none"); result.code != 0 || result.ByTable[0].Written != 50 {
		log.Fatalf("the second copy: %+v", result)
	}
	fmt.Printf("Cassandra %s: an unreadable row is named, and taken up later\n", t.release)
}

// described sends Kula's DESCRIBE of tables with odd options to Cassandra 5.
func (t trial) described() {
	const name = "kula_described"
	const unified = "compaction = {'class': 'UnifiedCompactionStrategy', 'scaling_parameters': 'L8'"
	t.createKeyspace(t.target, name)
	for number, options := range []string{
		unified + "}",
		unified + ", 'min_threshold': 4, 'timestamp_resolution': 'SECONDS'}",
		unified + ", 'compaction_window_size': 2}",
		"compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'SECONDS', 'compaction_window_size': 90}",
		"compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'HOURS'}",
		"compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': 64}",
		"compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_mb': 9}",
		"compression = {'class': 'SnappyCompressor', 'compression_level': 3, 'chunk_length_in_kb': 3}",
		"compression = {'enabled': false}",
		"timestamps = 'server' AND cdc = true",
		"read_repair_chance = 0.5 AND dclocal_read_repair_chance = 0.1",
		"speculative_retry = 'often' AND memtable = 'often' AND bloom_filter_fp_chance = 0 AND min_index_interval = 4096",
	} {
		t.run(t.target, fmt.Sprintf("CREATE TABLE %s.t%d (k int PRIMARY KEY, v text) WITH %s", name, number, options))
	}
	t.run(t.target, "CREATE INDEX ON "+name+".t0 (v) USING 'sai'")
	count := 0
	for next := scanner(t.target, "DESCRIBE KEYSPACE "+name, 4); ; count++ {
		row := next()
		if row == nil {
			break
		}
		t.run(t.source, string(row[3]))
	}
	if count != 14 {
		log.Fatalf("DESCRIBE gives %d statements", count)
	}
	fmt.Printf("Cassandra %s takes the statements of Kula's DESCRIBE\n", t.release)
}

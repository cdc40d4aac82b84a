package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/signal"
	"strings"
	"syscall"
	"time"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

// Without a grace, only the copy itself keeps Kula's seal rounds from dropping the tombstones of dual deletes.
const events = `(device int, at bigint, kind text, reading double, note text, PRIMARY KEY (device, at)) WITH gc_grace_seconds = 0`

const schema = `DROP KEYSPACE IF EXISTS KS;
	CREATE KEYSPACE KS WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 1};
	CREATE TYPE KS.place (street text, zip int);
	CREATE TABLE KS.events ` + events + `; CREATE TABLE KS.tenth ` + events + `;
	CREATE TABLE KS.wide (k int, c int, v blob, PRIMARY KEY (k, c));
	CREATE TABLE KS.counts (k int, c int, total counter STATIC, n counter, PRIMARY KEY (k, c));
	CREATE TABLE KS.every (k int, c int, owner text STATIC, a ascii, big bigint, b blob, yes boolean, day date, dec decimal,
		d double, span duration, f float, ip inet, small smallint, t text, clock time, at timestamp, tid timeuuid,
		tiny tinyint, id uuid, huge varint, v vector<float, 2>, pair frozen<list<tuple<int, text>>>, cold frozen<place>,
		l list<text>, s set<int>, m map<text, frozen<set<int>>>, u place, PRIMARY KEY (k, c))
		WITH CLUSTERING ORDER BY (c DESC) AND gc_grace_seconds = 0;
	CREATE INDEX ON KS.every (t) USING 'sai'`

const insertEvery = `INSERT INTO KS.every (k, c, a, big, b, yes, day, dec, d, span, f, ip, small, t, clock, at, tid, tiny, id,
	huge, v, pair, cold, l, s, m, u) VALUES (?, ?, '', ?, 0x00ff, true, '2026-01-02', 1.50, NaN, 1mo2d3ns, -0.0, '::1', -3, ?,
	'01:02:03.000000004', 5, now(), 7, uuid(), 123456789012345678901234567890, [1.5, 2], [(1, null)], {zip: 1}, ['b', 'a', 'b'],
	{1, 2}, {'x': {1}}, {street: 'Main'}) USING TTL ?`

// changes give the cells of a row different timestamps and TTLs.
var changes = []string{
	`UPDATE KS.every USING TTL 90000 SET l = l + ['late'], s = s + {3}, m['y'] = {}, u.zip = 9 WHERE k = ? AND c = ?`,
	`UPDATE KS.every SET l = ['early'] + l, t = 'ünï', owner = 'ann' WHERE k = ? AND c = ?`,
	`DELETE l[1], m['x'], big FROM KS.every WHERE k = ? AND c = ?`,
}

func inKeyspace(statement string) string {
	return strings.ReplaceAll(statement, "KS", keyspace)
}

// load writes nine tenths of the rows to `events`, a tenth to `every`, and some to each other table.
func load(source *gocql.Session, rows int) {
	run := func(statement string, values ...any) { check(source.Query(inKeyspace(statement), values...).Exec()) }
	for statement := range strings.SplitSeq(schema, ";") {
		run(statement)
	}
	for table, devices := range map[string]int{"events": rows * 9 / 1000, "tenth": rows * 9 / 10_000} {
		insert := inKeyspace("INSERT INTO KS." + table + " (device, at, kind, reading, note) VALUES (?, ?, ?, ?, ?) USING TTL ?")
		inParallel(devices, 8, func(device int) {
			batch := source.Batch(gocql.UnloggedBatch)
			for at := range 100 {
				batch.Query(insert, device, at, "heat", float64(at)/7, fmt.Sprintf("%064x", rand.Uint64()), at%2*80_000)
			}
			check(batch.Exec())
		})
	}
	inParallel(rows/10, 64, func(row int) {
		k, c := row/10, row%10
		switch {
		case k%50 == 0:
			run("INSERT INTO KS.every (k, owner) VALUES (?, 'no rows')", k)
		case c == 0:
			run("INSERT INTO KS.every (k, c) VALUES (?, ?)", k, c)
			run("UPDATE KS.counts SET total = total + 5, n = n + ? WHERE k = ? AND c = ?", k%7-3, k/4, k%4)
		default:
			run(insertEvery, k, c, row, fmt.Sprint("t", row), row%2*80_000)
			for _, change := range changes[:max(0, c-6)] {
				run(change, k, c)
			}
		}
	})
	blob := make([]byte, 200_000)
	inParallel(rows/500, 4, func(c int) { run("INSERT INTO KS.wide (k, c, v) VALUES (0, ?, ?)", c, blob) })
}

// dual sends each write to both clusters with one timestamp, in a random order, until SIGTERM.
func dual(source, target *gocql.Session, rows int) {
	writes := []string{
		`INSERT INTO KS.events (device, at, kind, note) VALUES (?, ?, 'new', 'dual') USING TTL 70000`,
		`UPDATE KS.events SET reading = 1 WHERE device = ? AND at = ?`,
		`DELETE FROM KS.events WHERE device = ? AND at = ?`,
		`DELETE FROM KS.events WHERE device = ? AND at < ?`,
		`UPDATE KS.every SET s = s + {9}, s = s - {1}, l = ['whole', 'list'], m = {'z': {}}, u.street = 'Side' WHERE k = ? AND c = ?`,
		`DELETE FROM KS.every WHERE k = ? AND c = ?`,
	}
	stopped, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	counts := make([]int, 4)
	inParallel(len(counts), len(counts), func(writer int) {
		random := rand.New(rand.NewPCG(1, uint64(writer)))
		for ; stopped.Err() == nil; counts[writer]++ {
			write, partition, timestamp := inKeyspace(writes[random.IntN(len(writes))]), random.IntN(rows*9/1000), time.Now().UnixMicro()
			row, sides := random.IntN(12), []*gocql.Session{source, target}
			for _, side := range random.Perm(2) {
				check(sides[side].Query(write, partition, row).WithTimestamp(timestamp).Exec())
			}
		}
	})
	fmt.Println("writes to both clusters:", counts[0]+counts[1]+counts[2]+counts[3])
}

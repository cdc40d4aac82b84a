// The parts of the trial of `kula migrate` that share no code with it (README.md).
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

const keyspace = "kula_migration"

func main() {
	log.SetFlags(0)
	if len(os.Args) != 5 || !strings.HasPrefix(os.Args[2], "127.") || !strings.HasPrefix(os.Args[3], "127.") {
		log.Fatal("usage: migration load|dual|compare|plain|search CASSANDRA KULA ARGUMENT, with loopback addresses")
	}
	source, target, argument := connect(os.Args[2]), connect(os.Args[3]), os.Args[4]
	switch os.Args[1] {
	case "load":
		load(source, must(strconv.Atoi(argument)))
	case "dual":
		dual(source, target, must(strconv.Atoi(argument)))
	case "compare":
		for _, table := range strings.Split(argument, ",") {
			compare(source, target, table)
		}
	case "plain":
		plain(source, target, keyspace+"."+argument)
	case "search":
		var first, count int
		must(fmt.Sscanf(argument, "%d,%d", &first, &count))
		t := trial{source: source, target: target, from: os.Args[2]}
		check(source.Query("SELECT release_version FROM system.local").Scan(&t.release))
		t.search(first, count)
		t.unreadableRow()
		if t.release >= "5" {
			t.described()
		}
	default:
		log.Fatalf("no command %s", os.Args[1])
	}
}

func connect(host string) *gocql.Session {
	cluster := gocql.NewCluster(host)
	cluster.Timeout, cluster.ProtoVersion, cluster.Consistency = time.Minute, 4, gocql.LocalQuorum
	cluster.PoolConfig.HostSelectionPolicy = gocql.TokenAwareHostPolicy(gocql.RoundRobinHostPolicy())
	return must(cluster.CreateSession())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// inParallel calls work for 0 to count-1 on so many goroutines.
func inParallel(count, width int, work func(int)) {
	var all sync.WaitGroup
	for first := range width {
		all.Go(func() {
			for number := first; number < count; number += width {
				work(number)
			}
		})
	}
	all.Wait()
}

// plain copies the values of a table of events as a driver's user would: 8 scans, and 512 inserts in flight.
func plain(source, target *gocql.Session, table string) {
	const columns, ranges = "device, at, kind, reading, note", 8
	rows, began := make(chan []any, 4096), time.Now()
	go func() {
		inParallel(ranges, ranges, func(number int) {
			first := int64(uint64(number)<<61 ^ 1<<63)
			query := "SELECT " + columns + " FROM " + table + " WHERE token(device) >= ? AND token(device) <= ?"
			scan := source.Query(query, first, first+(1<<61-1)).Iter()
			for row := make([]raw, 5); scan.Scan(&row[0], &row[1], &row[2], &row[3], &row[4]); row = make([]raw, 5) {
				rows <- []any{row[0], row[1], row[2], row[3], row[4]}
			}
			check(scan.Close())
		})
		close(rows)
	}()
	inParallel(512, 512, func(int) {
		for row := range rows {
			check(target.Query("INSERT INTO "+table+" ("+columns+") VALUES (?, ?, ?, ?, ?)", row...).Exec())
		}
	})
	fmt.Printf("%.1f\n", time.Since(began).Seconds())
}

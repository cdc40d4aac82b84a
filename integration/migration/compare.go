package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log"
	"strings"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

// raw is a value as the server sent it, so that no conversion hides a difference.
type raw []byte

func (value *raw) UnmarshalCQL(_ gocql.TypeInfo, data []byte) error {
	*value = bytes.Clone(data)
	return nil
}

func (value raw) MarshalCQL(gocql.TypeInfo) ([]byte, error) {
	return value, nil
}

// compare reads a table from both clusters, and fails unless values and write times are equal, and expiries within 2 s.
func compare(source, target *gocql.Session, table string) {
	selectors := []string{"toUnixTimestamp(now())"}
	columns := source.Query("SELECT column_name, kind, type FROM system_schema.columns WHERE keyspace_name = ? AND table_name = ?", keyspace, table).Iter()
	for name, kind, ty := "", "", ""; columns.Scan(&name, &kind, &ty); {
		selectors = append(selectors, name)
		if (kind == "regular" || kind == "static") && ty != "counter" {
			selectors = append(selectors, "writetime("+name+")", "ttl("+name+")")
		}
	}
	check(columns.Close())
	query := fmt.Sprintf("SELECT %s FROM %s.%s", strings.Join(selectors, ", "), keyspace, table)
	ours, theirs := scanner(target, query, len(selectors)), scanner(source, query, len(selectors))
	for rows := 0; ; rows++ {
		one, other := theirs(), ours()
		if one == nil && other == nil && rows > 0 {
			fmt.Printf("%s: %d rows are equal\n", table, rows)
			return
		}
		if one == nil || other == nil {
			log.Fatalf("%s: a side ends after %d rows", table, rows)
		}
		for at := 1; at < len(selectors); at++ {
			if !isSame(selectors[at], at, one, other) {
				log.Fatalf("%s: %s of row %d differs:\n%x\n%x", table, selectors[at], rows, one, other)
			}
		}
	}
}

// scanner returns a function that gives the next row, or nil.
func scanner(session *gocql.Session, query string, width int) func() []raw {
	scan := session.Query(query).PageSize(100).Iter()
	return func() []raw {
		row, into := make([]raw, width), make([]any, width)
		for at := range row {
			into[at] = &row[at]
		}
		if scan.Scan(into...) {
			return row
		}
		check(scan.Close())
		return nil
	}
}

// numbers reads the list of a collection's write times or TTLs. For a missing one Cassandra sends null, Kula no bytes.
func numbers(list raw) (all []int64) {
	for rest := list[min(4, len(list)):]; len(rest) > 0; {
		size, number := max(0, int32(binary.BigEndian.Uint32(rest))), int64(0)
		for _, digit := range rest[4 : 4+size] {
			number = number<<8 | int64(digit)
		}
		all, rest = append(all, number), rest[4+size:]
	}
	return all
}

// expiries turns a TTL, or a list of them, into seconds since 1970; 0 stands for none.
func expiries(ttl, now raw) []int64 {
	all := numbers(ttl)
	if len(ttl) == 4 {
		all = []int64{int64(binary.BigEndian.Uint32(ttl))}
	}
	for at := range all {
		if all[at] > 0 {
			all[at] += int64(binary.BigEndian.Uint64(now) / 1000)
		}
	}
	return all
}

func distanceOf(one, other []int64) (distance int64) {
	if len(one) != len(other) {
		return 1 << 62
	}
	for at := range one {
		distance = max(distance, one[at]-other[at], other[at]-one[at])
	}
	return distance
}

package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

// entry is a row without its static columns, or the static columns of a partition.
type entry struct {
	isStatic bool
	// The server's time, then each column's value, and its write times and TTLs if the source shows them.
	selectors []string
	values    []raw
	// The kind of guess that docs/start/from-cassandra.md names for this entry, if any.
	guess string
}

type snapshot struct {
	entries map[string]entry
	// The rows that SELECT returns, and the partitions with static values.
	read map[bool]int
}

// view reads one table from either cluster, with the selectors that the source has.
type view struct {
	*table
	keyspace         string
	showsCollections bool
}

func (v view) keyNames() []string { return names(slices.Concat(v.partition, v.clustering)) }

func (v view) selectors(isStatic bool) []string {
	selectors := []string{"toUnixTimestamp(now())"}
	for _, it := range v.columns {
		if it.isStatic == isStatic {
			selectors = append(selectors, it.name)
			if it.ty != "counter" && (v.showsCollections || !it.isCollection()) {
				selectors = append(selectors, "writetime("+it.name+")", "ttl("+it.name+")")
			}
		}
	}
	return selectors
}

func id(isStatic bool, key []raw) string {
	var parts []string
	for _, value := range key {
		parts = append(parts, map[bool]string{true: "null", false: fmt.Sprintf("0x%x", []byte(value))}[value == nil])
	}
	return fmt.Sprint(map[bool]string{true: "static ", false: "row "}[isStatic], parts)
}

func (v view) read(session *gocql.Session, isSource bool) snapshot {
	keys, statics, regular := v.keyNames(), v.selectors(true), v.selectors(false)
	selectors := slices.Concat(keys, statics, regular)
	if isSource && v.showsMarkers {
		selectors = append(selectors, "ttl(value)")
	}
	query := fmt.Sprintf("SELECT %s FROM %s.%s", strings.Join(selectors, ", "), v.keyspace, v.name)
	queries := []string{query}
	if isSource && v.rows != nil {
		queries = nil
		for _, row := range v.rows {
			queries = append(queries, query+" WHERE "+row)
		}
	}
	found := snapshot{map[string]entry{}, map[bool]int{}}
	for _, query := range queries {
		for next := scanner(session, query, len(selectors)); ; {
			row := next()
			if row == nil {
				break
			}
			found.read[false]++
			key, rest := row[:len(keys)], row[len(keys):]
			of := map[bool]entry{
				true:  {isStatic: true, selectors: statics, values: rest[:len(statics)]},
				false: {selectors: regular, values: rest[len(statics):][:len(regular)]},
			}
			if slices.ContainsFunc(of[true].values[1:], func(value raw) bool { return value != nil }) {
				found.entries[id(true, key[:len(v.partition)])] = v.withGuess(of[true], nil)
			}
			if len(v.clustering) == 0 || key[len(v.partition)] != nil {
				found.entries[id(false, key)] = v.withGuess(of[false], rest[len(statics)+len(regular):])
			}
		}
	}
	for _, it := range found.entries {
		if it.isStatic {
			found.read[true]++
		}
	}
	return found
}

// withGuess applies the manual's table of guesses. marker has the TTL of the column `value`, where that stands for the row.
func (v view) withGuess(e entry, marker []raw) entry {
	var cells, expiring int
	for at, selector := range e.selectors {
		index := slices.IndexFunc(v.columns, func(it column) bool { return it.name == selector })
		switch {
		case index < 0 || e.values[at] == nil:
		case v.columns[index].ty == "counter":
			return e
		case v.columns[index].isCollection() && !v.showsCollections:
			e.guess = "collections"
			return e
		case v.columns[index].isCollection():
			ttls := numbers(e.values[at+2])
			for element, timestamp := range numbers(e.values[at+1]) {
				cells += map[bool]int{true: 1}[timestamp != 0]
				expiring += map[bool]int{true: 1}[element < len(ttls) && ttls[element] > 0]
			}
		default:
			cells, expiring = cells+1, expiring+map[bool]int{true: 1}[e.values[at+2] != nil]
		}
	}
	if len(marker) > 0 {
		cells, expiring = 1, map[bool]int{true: 1}[marker[0] != nil]
	}
	if !e.isStatic && !v.lacksMarkers && cells == expiring {
		e.guess = map[bool]string{true: "key_only", false: "row"}[cells == 0]
	}
	return e
}

// differences returns the ids of the entries that only one side has, or that differ in a value, a write time or an expiry.
func differences(source, target snapshot) map[string]string {
	found := map[string]string{}
	for id, one := range source.entries {
		other, isThere := target.entries[id]
		if !isThere {
			found[id] = "missing"
			continue
		}
		for at := 1; at < len(one.selectors); at++ {
			if !isSame(one.selectors[at], at, one.values, other.values) {
				found[id] = fmt.Sprintf("%s: %x, in Kula %x", one.selectors[at], one.values[at], other.values[at])
			}
		}
	}
	for id := range target.entries {
		if _, isThere := source.entries[id]; !isThere {
			found[id] = "only in Kula"
		}
	}
	return found
}

// isSame compares one selector in two rows, each of which begins with its server's time.
func isSame(selector string, at int, one, other []raw) bool {
	switch {
	case strings.HasPrefix(selector, "ttl("):
		return distanceOf(expiries(one[at], one[0]), expiries(other[at], other[0])) <= 2
	case strings.HasPrefix(selector, "writetime(") && len(one[at]) > 8:
		return slices.Equal(numbers(one[at]), numbers(other[at]))
	}
	return bytes.Equal(one[at], other[at]) && (one[at] == nil) == (other[at] == nil)
}

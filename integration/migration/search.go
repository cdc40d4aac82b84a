package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	gocql "github.com/apache/cassandra-gocql-driver/v2"
)

// trial has both clusters, and the way to run `kula migrate` between them.
type trial struct {
	source, target *gocql.Session
	from, release  string
}

// outcome is what `kula --output json migrate` prints, with its exit code and its errors.
type outcome struct {
	ByTable []struct {
		Table                string
		Static               bool
		Read, Written, Equal int
		Guessed              map[string]int
		LeftOut              map[string]int `json:"left_out"`
		Unread               []struct{ Where, Why string }
	} `json:"by_table"`
	LeftOutFile string `json:"left_out_file"`
	Keyspaces   []struct{ Commands []string }
	code        int
	errors      string
}

func (t trial) kula(words ...string) (result outcome) {
	var errorText bytes.Buffer
	command := exec.Command(os.Getenv("KULA_BINARY"), append([]string{"--output", "json"}, words...)...)
	command.Stderr = &errorText
	printed, err := command.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		result.code = exit.ExitCode()
	} else {
		check(err)
	}
	result.errors = errorText.String()
	if json.NewDecoder(bytes.NewReader(printed)).Decode(&result) != nil {
		log.Fatalf("%v prints no result: %s", words, result.errors)
	}
	return result
}

func (t trial) run(session *gocql.Session, statements ...string) {
	for _, statement := range statements {
		if err := session.Query(statement).Exec(); err != nil {
			log.Fatalf("%.400s: %v", statement, err)
		}
	}
}

func (t trial) createKeyspace(session *gocql.Session, name string) {
	t.run(t.source, "DROP KEYSPACE IF EXISTS "+name)
	t.run(t.target, "DROP KEYSPACE IF EXISTS "+name)
	t.run(session, "CREATE KEYSPACE "+name+" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
}

// search copies a drawn keyspace for each seed, and compares it at once and after its short TTLs.
func (t trial) search(first, count int) {
	var later sync.WaitGroup
	var lock sync.Mutex
	totals := map[string]int{}
	add := func(what string, count int) {
		lock.Lock()
		defer lock.Unlock()
		totals[what] += count
	}
	for seed := first; seed < first+count; seed++ {
		// The counts are exact only if nothing expires before they are compared, so a slow machine gets longer TTLs.
		for shortTTL := 25; ; shortTTL *= 2 {
			if again := t.seed(seed, shortTTL, add); again != nil {
				later.Go(again)
				break
			}
		}
	}
	later.Wait()
	fmt.Printf("Cassandra %s: seeds %d to %d pass: %v\n", t.release, first, first+count-1, totals)
}

// seed returns the second comparison, or nil if the first came too late.
func (t trial) seed(seed, shortTTL int, add func(string, int)) func() {
	d := drawer{rand.New(rand.NewPCG(uint64(seed), 0)), fmt.Sprint("kula_search_", seed), shortTTL}
	fail := func(format string, values ...any) {
		log.Fatalf("Cassandra %s, seed %d: %s", t.release, seed, fmt.Sprintf(format, values...))
	}
	t.createKeyspace(t.source, d.keyspace)
	t.run(t.source, "CREATE TYPE "+d.keyspace+".place (street text, zip int)")
	var views []view
	parallel := []string{"--parallel", fmt.Sprint(1 + d.IntN(4))}
	var stated []string
	for number := range 4 {
		drawn := d.table(number)
		t.run(t.source, drawn.definition...)
		views = append(views, view{drawn, d.keyspace, t.release >= "5"})
		if drawn.statesTTL {
			stated = append(stated, "--row-ttl", fmt.Sprint(drawn.name, "=", shortTTL))
		}
	}
	began := time.Now()
	for _, it := range views {
		t.run(t.source, it.writes...)
	}

	checked := t.kula(append([]string{"migrate", "check", "--from", t.from, "--keyspace", d.keyspace}, stated...)...)
	if checked.code > 1 || len(checked.Keyspaces[0].Commands) == 0 {
		fail("check: %s", checked.errors)
	}
	options := append(strings.Fields(strings.NewReplacer("'", "", "=TTL", "=cells").Replace(checked.Keyspaces[0].Commands[0]))[1:], parallel...)
	if checked.code != 0 && t.kula(append([]string{"migrate", "copy", "--restart", "--from", t.from, "--keyspace", d.keyspace}, stated...)...).code != 1 {
		fail("a copy takes a TTL that nobody has stated")
	}
	copied := t.kula(append(options, "--restart")...)
	copyEnded := time.Now()
	options[slices.Index(options, "copy")] = "verify"
	verified := t.kula(options...)
	before, found := map[string]snapshot{}, map[string]map[string]string{}
	for _, it := range views {
		before[it.name] = it.read(t.source, true)
		found[it.name] = differences(before[it.name], it.read(t.target, false))
	}
	named := []map[string]map[string]string{t.named(copied, views), t.named(verified, views)}
	if time.Since(began) > time.Duration(shortTTL-3)*time.Second {
		return nil
	}

	for at, result := range []outcome{copied, verified} {
		command, faults := []string{"copy", "verify"}[at], 0
		for _, it := range views {
			if !maps.Equal(found[it.name], named[at][it.name]) {
				fail("%s names %v of %s, and these differ: %v\n%s", command, named[at][it.name], it.name, found[it.name], it.definition)
			}
			for _, isStatic := range []bool{false, true} {
				if want, got := before[it.name].counts(isStatic, found[it.name]), result.counts(it.name, isStatic); !maps.Equal(want, got) {
					fail("%s counts %v for %s (static: %v), not %v\n%s\n%s", command, got, it.name, isStatic, want, it.definition, result.errors)
				} else if command == "copy" {
					for what, count := range want {
						add(what, count)
					}
				}
			}
			faults += len(found[it.name])
		}
		if result.code != min(faults, 1) {
			fail("%s exits with %d, and %d rows differ: %s", command, result.code, faults, result.errors)
		}
	}

	return func() {
		time.Sleep(time.Until(copyEnded.Add(time.Duration(shortTTL+6) * time.Second)))
		for _, it := range views {
			for id, how := range differences(it.read(t.source, true), it.read(t.target, false)) {
				was := before[it.name].entries[id]
				if found[it.name][id] == "" && (was.guess == "" || it.isGuessedRight && !was.isStatic) {
					fail("after the short TTLs, %s of %s differs (guess %q): %s\n%s", id, it.name, was.guess, how, it.definition)
				}
				add("wrong guesses", map[bool]int{true: 1}[found[it.name][id] == ""])
			}
		}
		t.run(t.source, "DROP KEYSPACE "+d.keyspace)
		t.run(t.target, "DROP KEYSPACE "+d.keyspace)
	}
}

// named looks up each key of a command's file in the source. The result has the form of `differences` for each table.
func (t trial) named(result outcome, views []view) map[string]map[string]string {
	all := map[string]map[string]string{}
	for _, it := range views {
		all[it.name] = map[string]string{}
	}
	if result.LeftOutFile == "" {
		return all
	}
	for line := range bytes.Lines(must(os.ReadFile(result.LeftOutFile))) {
		var row struct {
			Table, Where, Cause string
			Static              bool
		}
		check(json.Unmarshal(line, &row))
		for _, it := range views {
			if it.name != row.Table {
				continue
			}
			if row.Cause == "unread" {
				all[it.name][string(line)] = "unread"
				continue
			}
			// A row that lacks clustering values is the first of those that its condition finds.
			query := fmt.Sprintf("SELECT %s FROM %s.%s WHERE %s", strings.Join(it.keyNames(), ", "), it.keyspace, it.name, row.Where)
			key := scanner(t.source, query, len(it.keyNames()))()
			if row.Static && key != nil {
				key = key[:len(it.partition)]
			}
			all[it.name][id(row.Static, key)] += "missing"
		}
	}
	return all
}

// counts gives the numbers that both commands must print for a table's rows or static columns.
func (s snapshot) counts(isStatic bool, missing map[string]string) map[string]int {
	counts := map[string]int{"read": s.read[isStatic]}
	for id, it := range s.entries {
		switch {
		case it.isStatic != isStatic:
		case missing[id] != "":
			counts["left out"]++
		default:
			counts["right"]++
			counts["guessed "+it.guess]++
		}
	}
	maps.DeleteFunc(counts, func(what string, count int) bool { return count == 0 || what == "guessed " })
	return counts
}

func (o outcome) counts(table string, isStatic bool) map[string]int {
	counts := map[string]int{}
	for _, it := range o.ByTable {
		if it.Table == table && it.Static == isStatic {
			counts["read"], counts["right"] = it.Read, it.Written+it.Equal
			for _, count := range it.LeftOut {
				counts["left out"] += count
			}
			for kind, count := range it.Guessed {
				counts["guessed "+kind[:strings.LastIndex(kind, "_")]] += count
			}
		}
	}
	maps.DeleteFunc(counts, func(_ string, count int) bool { return count == 0 })
	return counts
}

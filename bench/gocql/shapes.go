// The tables and statements of --shape. They are not for deploy/train: half of them measure untrained code.

package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/gocql/gocql"
)

const (
	batchRows       = 20
	batchPartitions = 100
	// The rows of a partition of the shape range, and those that its get reads.
	partitionRows = 100
	rangeRows     = 20
	inKeys        = 10
	// Collections have a bound, or the faster store would get larger ones.
	elementsMax = 8
	// The shape profile has so many texts of 100 characters, and nine of ten reads of skewed go to this share of its rows.
	profileTexts = 10
	hotShare     = 50
	// A chat is loaded by so many batches, which lie far apart in time and therefore in different SSTables.
	chatBatches = 10
	chatRead    = 50

	blobColumns  = " (id bigint PRIMARY KEY, payload blob)"
	eventColumns = " (source bigint, at bigint, kind text, origin text, amount double, PRIMARY KEY (source, at))"
)

type shape struct {
	tables []string
	// Without a load, the put writes each key.
	load, put, get func(draw) request
	// Whether the driver sends each request at once, also at full load.
	sendsAtOnce bool
}

var people = []string{`people (id bigint PRIMARY KEY, name text, email text, street text, state text, age int, visits int,
	seen bigint, score double, verified boolean, options map<text, text>)`}

var shapes = map[string]shape{
	"blob": {
		tables: []string{"objects" + blobColumns},
		put:    func(d draw) request { return putBlob("objects", d.key, d.letters(d.valueBytes)) },
		get: func(d draw) request {
			return read{1, bind("SELECT payload FROM kula_load.objects WHERE id = ?", d.key)}
		},
	},
	"profile": profiles(func(d draw) int64 { return d.key }),
	"skewed": profiles(func(d draw) int64 {
		if d.IntN(10) == 0 {
			return d.key
		}
		return d.firstKey + d.Int64N(max(1, d.keys/hotShare))
	}),
	"chat": {
		tables: []string{`messages (chat bigint, id bigint, author bigint, body text, PRIMARY KEY (chat, id))
			WITH CLUSTERING ORDER BY (id DESC)`},
		load: func(d draw) request {
			rows := make([]statement, batchRows)
			for row := range rows {
				rows[row] = putMessage(d, d.key*batchRows+int64(row))
			}
			return batch{gocql.UnloggedBatch, rows}
		},
		put: func(d draw) request { return putMessage(d, time.Now().UnixMicro()) },
		get: func(d draw) request {
			return read{chatRead, bind("SELECT * FROM kula_load.messages WHERE chat = ? LIMIT "+strconv.Itoa(chatRead), d.chat())}
		},
		sendsAtOnce: true,
	},
	"row": {tables: people, put: putPerson, get: func(d draw) request {
		return read{1, bind("SELECT * FROM kula_load.people WHERE id = ?", d.key)}
	}},
	"in": {tables: people, put: putPerson, get: func(d draw) request {
		keys := make([]int64, min(inKeys, d.keys))
		for index := range keys {
			keys[index] = d.firstKey + (d.key-d.firstKey+int64(index))%d.keys
		}
		return read{int64(len(keys)), bind("SELECT name, email FROM kula_load.people WHERE id IN ?", keys)}
	}},
	"json": {
		tables: people,
		put: func(d draw) request {
			const form = `{"id": %d, "name": %q, "email": "%s@example.org", "street": %q, "state": "active", "age": %d, ` +
				`"visits": %d, "seen": %d, "score": %.2f, "verified": true, "options": {"lang": "en", "plan": %q}}`
			row := fmt.Sprintf(form, d.key, d.word(), d.word(), d.word(), d.IntN(100), d.Int32(), d.Int64(), d.Float64(), d.word())
			return bind("INSERT INTO kula_load.people JSON ?", row)
		},
		get: func(d draw) request {
			return read{1, bind("SELECT JSON * FROM kula_load.people WHERE id = ?", d.key)}
		},
	},
	"update": {tables: people, load: putPerson, put: func(d draw) request {
		return bind("UPDATE kula_load.people SET visits = ?, seen = ? WHERE id = ?", d.Int32(), d.Int64(), d.key)
	}},
	"delete": {tables: people, load: putPerson, put: func(d draw) request {
		return bind("DELETE FROM kula_load.people WHERE id = ?", d.key)
	}},
	"collections": {
		tables: []string{"labels (id bigint PRIMARY KEY, tags set<text>, notes map<text, text>)"},
		put: func(d draw) request {
			element := "element-" + strconv.Itoa(d.IntN(elementsMax))
			return bind("UPDATE kula_load.labels SET tags = tags + ?, notes[?] = ? WHERE id = ?", []string{element}, element, d.word(), d.key)
		},
	},
	"range": {
		tables: []string{"samples" + eventColumns},
		put:    func(d draw) request { return putEvents("samples", d, d.key, 0, partitionRows) },
		get: func(d draw) request {
			from := d.IntN(partitionRows - rangeRows + 1)
			return read{rangeRows, bind("SELECT * FROM kula_load.samples WHERE source = ? AND at >= ? AND at < ?", d.key, from, from+rangeRows)}
		},
	},
	"counter": {
		tables: []string{"tallies (id bigint PRIMARY KEY, hits counter)"},
		put: func(d draw) request {
			return bind("UPDATE kula_load.tallies SET hits = hits + ? WHERE id = ?", 1+d.Int64N(9), d.key)
		},
		get: func(d draw) request { return read{1, bind("SELECT hits FROM kula_load.tallies WHERE id = ?", d.key)} },
	},
	"filter": {
		tables: []string{"history" + eventColumns},
		put: func(d draw) request {
			return putEvents("history", d, d.key%batchPartitions, d.key*batchRows, batchRows)
		},
		get: func(d draw) request {
			return read{d.keys, bind("SELECT * FROM kula_load.history WHERE kind = ? ALLOW FILTERING", kind(d.IntN(batchRows)))}
		},
	},
	"batch": {tables: []string{"journal" + eventColumns}, put: func(d draw) request {
		// The clock makes the rows new ones, also in a turn that repeats a seed.
		return putEvents("journal", d, d.key%batchPartitions, time.Now().UnixMicro()*batchRows, batchRows)
	}},
	"logged": {
		tables: []string{"of_user" + blobColumns, "of_item" + blobColumns, "of_day" + blobColumns},
		put: func(d draw) request {
			value := d.letters(100)
			return batch{gocql.LoggedBatch, []statement{
				putBlob("of_user", d.key, value), putBlob("of_item", ^d.key, value), putBlob("of_day", d.key+1<<40, value),
			}}
		},
	},
	"conditional": {
		tables: []string{"leases" + blobColumns},
		load:   func(d draw) request { return putBlob("leases", d.key, d.letters(100)) },
		put: func(d draw) request {
			return condition{bind("UPDATE kula_load.leases SET payload = ? WHERE id = ? IF EXISTS", d.letters(100), d.key)}
		},
	},
}

// profiles has rows of 1 kB that do not compress. Its put updates one column, and its get reads the row that keyOf chooses.
func profiles(keyOf func(draw) int64) shape {
	names := make([]string, profileTexts)
	for index := range names {
		names[index] = "text" + strconv.Itoa(index)
	}
	insert := "INSERT INTO kula_load.profiles (id, " + strings.Join(names, ", ") + ") VALUES (?" + strings.Repeat(", ?", len(names)) + ")"
	return shape{
		tables: []string{"profiles (id bigint PRIMARY KEY, " + strings.Join(names, " text, ") + " text)"},
		load: func(d draw) request {
			values := []any{d.key}
			for range names {
				values = append(values, d.characters(100))
			}
			return bind(insert, values...)
		},
		put: func(d draw) request {
			return bind("UPDATE kula_load.profiles SET "+names[d.IntN(len(names))]+" = ? WHERE id = ?", d.characters(100), d.key)
		},
		get:         func(d draw) request { return read{1, bind("SELECT * FROM kula_load.profiles WHERE id = ?", keyOf(d))} },
		sendsAtOnce: true,
	}
}

func (d draw) chat() int64 { return d.key % max(1, d.keys/chatBatches) }

func putMessage(d draw, id int64) statement {
	const insert = "INSERT INTO kula_load.messages (chat, id, author, body) VALUES (?, ?, ?, ?)"
	return bind(insert, d.chat(), id, d.Int64N(1e6), d.characters(20+d.IntN(200)))
}

func putBlob(table string, key int64, value []byte) statement {
	return bind("INSERT INTO kula_load."+table+" (id, payload) VALUES (?, ?)", key, value)
}

func putPerson(d draw) request {
	const insert = "INSERT INTO kula_load.people (id, name, email, street, state, age, visits, seen, score, verified, options) " +
		"VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
	return bind(insert, d.key, d.word(), d.word()+"@example.org", d.word(), "active", d.IntN(100), d.Int32(), d.Int64(),
		d.Float64(), true, map[string]string{"lang": "en", "plan": d.word()})
}

func kind(row int) string { return "kind-" + strconv.Itoa(row) }

// putEvents is an unlogged batch for one partition, with one row of each kind.
func putEvents(table string, d draw, source, firstAt int64, count int) batch {
	insert := "INSERT INTO kula_load." + table + " (source, at, kind, origin, amount) VALUES (?, ?, ?, ?, ?) USING TTL 86400"
	rows, origin := make([]statement, count), d.word()
	for row := range rows {
		rows[row] = bind(insert, source, firstAt+int64(row), kind(row), origin, d.Float64())
	}
	return batch{gocql.UnloggedBatch, rows}
}

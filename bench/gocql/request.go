// A request, how it follows from the seed and its number, and the check of its answer.

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/gocql/gocql"
)

// Values are slices of a text that is far longer than a block, so that no store compresses one value by another.
const textBytes = 1 << 20

var (
	text      = randomText('a', 16)
	printable = string(randomText('!', 94))
)

func randomText(first, alphabet byte) []byte {
	letters := make([]byte, 2*textBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(letters)
	for index, random := range letters {
		letters[index] = first + random%alphabet
	}
	return letters
}

// A draw has what a shape makes one request of.
type draw struct {
	*options
	*rand.Rand
	key int64
}

func (d draw) letters(count int) []byte { return text[d.IntN(textBytes):][:count] }

func (d draw) characters(count int) string { return printable[d.IntN(textBytes):][:count] }

func (d draw) word() string { return string(d.letters(12)) }

func (o *options) request(number int64) request {
	d := draw{o, rand.New(rand.NewPCG(o.seed, uint64(number))), o.firstKey + number}
	if o.operation != "load" {
		d.key = o.firstKey + d.Int64N(o.keys)
	}
	switch {
	case o.operation == "get" || o.operation == "mixed" && d.IntN(2) == 0:
		return o.shape.get(d)
	case o.operation == "load" && o.shape.load != nil:
		return o.shape.load(d)
	default:
		return o.shape.put(d)
	}
}

type request interface{ send(*gocql.Session) error }

type statement struct {
	text   string
	values []any
}

func bind(text string, values ...any) statement { return statement{text, values} }

func (s statement) send(session *gocql.Session) error {
	return session.Query(s.text, s.values...).Exec()
}

// A read fails with another number of rows, because a miss is cheaper than the work that is to be measured.
type read struct {
	rows int64
	statement
}

func (r read) send(session *gocql.Session) error {
	scanner, rows := session.Query(r.text, r.values...).Iter().Scanner(), int64(0)
	for scanner.Next() {
		rows++
	}
	if err := scanner.Err(); err != nil || rows == r.rows {
		return err
	}
	return fmt.Errorf("%d rows in place of %d", rows, r.rows)
}

type condition struct{ statement }

func (c condition) send(session *gocql.Session) error {
	if isApplied, err := session.Query(c.text, c.values...).MapScanCAS(map[string]any{}); err != nil || isApplied {
		return err
	}
	return errors.New("not applied")
}

type batch struct {
	kind       gocql.BatchType
	statements []statement
}

func (b batch) send(session *gocql.Session) error {
	whole := session.NewBatch(b.kind)
	for _, one := range b.statements {
		whole.Query(one.text, one.values...)
	}
	return session.ExecuteBatch(whole)
}

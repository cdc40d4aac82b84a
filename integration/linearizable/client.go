package main

import (
	"context"
	"errors"
	"io"
	"log"
	"math/rand"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/gocql/gocql"
)

const keys = 4

// Each fault lasts longer than this, so that requests end with an unknown outcome.
const requestTimeout = 2 * time.Second

// The longest pause between two visits of a client.
const beat = 60 * time.Millisecond

var began = time.Now()

// connect opens a session that uses one node only, so that a node that is cut off keeps its clients.
func connect(node int, timeout time.Duration) (*gocql.Session, error) {
	config := gocql.NewCluster(address(node))
	config.HostFilter = gocql.WhiteListHostFilter(address(node))
	config.ProtoVersion, config.NumConns, config.Timeout = 4, 1, timeout
	config.Logger = log.New(io.Discard, "", 0)
	return config.CreateSession()
}

func createTable() {
	session, err := connect(1, hang)
	must(err)
	defer session.Close()
	must(session.Query("CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}").Exec())
	must(session.Query("CREATE TABLE a.t (k int PRIMARY KEY, v bigint)").Exec())
}

type client struct {
	id, node int
	random   *rand.Rand
	history  *history
	known    [keys]int64
}

func (c *client) run(until context.Context) {
	for ; until.Err() == nil; time.Sleep(200 * time.Millisecond) {
		if session, err := connect(c.node, requestTimeout); err == nil {
			for until.Err() == nil && c.visit(session, c.random.Intn(keys)) == nil {
				time.Sleep(c.pause())
			}
			session.Close()
		}
	}
}

// pause ends half of the time on a beat that all clients share, so that requests collide however fast the nodes are.
func (c *client) pause() time.Duration {
	if c.random.Intn(2) == 0 {
		return beat - time.Since(began)%beat
	}
	return time.Duration(c.random.Int63n(int64(beat)))
}

// visit sends two requests for one row, so that the second has a chance to expect the right value.
func (c *client) visit(session *gocql.Session, key int) error {
	if err := c.step(session, key, c.random.Intn(2) == 0); err != nil {
		return err
	}
	return c.step(session, key, true)
}

func (c *client) step(session *gocql.Session, key int, isWrite bool) error {
	asked := request{key: key, expected: c.known[key]}
	if isWrite {
		asked.value = c.history.values.Add(1)
	}
	operation := porcupine.Operation{ClientId: c.id, Input: asked, Call: int64(time.Since(began))}
	found, err := send(session, asked)
	if err != nil {
		// Unavailable promises that nothing was written, so the checker must reject any sight of that value.
		if unavailable := new(gocql.RequestErrUnavailable); isWrite && !errors.As(err, &unavailable) {
			c.history.add(operation)
		}
		return err
	}
	operation.Output, operation.Return, c.known[key] = found, int64(time.Since(began)), found
	if isWrite && found == asked.expected {
		c.known[key] = asked.value
		c.history.applied.Add(1)
	}
	c.history.add(operation)
	return nil
}

// send returns the value that the request found.
func send(session *gocql.Session, asked request) (found int64, err error) {
	if asked.value == 0 {
		rows := session.Query("SELECT v FROM a.t WHERE k = ?", asked.key).Consistency(gocql.Consistency(gocql.Serial)).Iter()
		rows.Scan(&found)
		return found, rows.Close()
	}
	query := session.Query("UPDATE a.t SET v = ? WHERE k = ? IF v = ?", asked.value, asked.key, asked.expected)
	if asked.expected == 0 {
		query = session.Query("INSERT INTO a.t (k, v) VALUES (?, ?) IF NOT EXISTS", asked.key, asked.value)
	}
	row := map[string]any{}
	isApplied, err := query.MapScanCAS(row)
	if isApplied || err != nil {
		return asked.expected, err
	}
	if found, _ = row["v"].(int64); found == asked.expected {
		log.Fatalf("%+v was refused although its condition held", asked)
	}
	return found, nil
}

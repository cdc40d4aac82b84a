// gocql 1 (protocol 4) and gocql 2 (protocol 5) go through the scenario of ../README.md.
package main

import (
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	gocql "github.com/gocql/gocql"
	"gopkg.in/inf.v0"
)

type address struct {
	Street string `cql:"street"`
	Zip    int    `cql:"zip"`
}

// Version 1 has no vectors; tuples are scanned field by field, below.
var values = map[string]any{
	"a_ascii":     "plain",
	"a_bigint":    int64(-9000000000),
	"a_blob":      []byte{0, 255},
	"a_boolean":   true,
	"a_date":      time.Date(2024, 2, 29, 0, 0, 0, 0, time.UTC),
	"a_decimal":   inf.NewDec(1250, 2),
	"a_double":    0.1,
	"a_duration":  gocql.Duration{Months: 1, Days: 2, Nanoseconds: 3},
	"a_float":     float32(1.5),
	"a_inet":      net.IP{10, 0, 0, 1},
	"a_smallint":  int16(-300),
	"a_text":      "grüße",
	"a_time":      time.Hour + 2*time.Minute + 3*time.Second,
	"a_timestamp": time.Date(2024, 2, 29, 12, 0, 0, 0, time.UTC),
	"a_timeuuid":  must(gocql.ParseUUID("50554d6e-29bb-11e5-b345-feff819cdc9f")),
	"a_tinyint":   int8(-7),
	"a_uuid":      must(gocql.ParseUUID("123e4567-e89b-42d3-a456-426614174000")),
	"a_varint":    new(big.Int).Lsh(big.NewInt(1), 64),
	"a_list":      []int{3, 1, 3},
	"a_set":       []string{"a", "b"},
	"a_map":       map[string]int{"x": 1, "y": 2},
	"a_user":      address{"High St", 12345},
	"a_nested":    map[string][]int{"n": {1, 2}},
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func same(found, expected any) {
	if !reflect.DeepEqual(found, expected) {
		panic(fmt.Sprintf("%#v, expected %#v", found, expected))
	}
}

func schema(session *gocql.Session) {
	for statement := range strings.SplitSeq(string(must(os.ReadFile("schema.cql"))), ";\n") {
		if statement != "" {
			check(session.Query(statement).Exec())
		}
	}
	// The driver renews its metadata a while after the event. The last table of the schema shows that it has.
	for ; ; time.Sleep(50 * time.Millisecond) {
		if shop, err := session.KeyspaceMetadata("shop"); err == nil && shop.Tables["load"] != nil {
			item := shop.Tables["orders"].ClusteringColumns[0]
			same([]string{item.Name, item.ClusteringOrder}, []string{"item", "desc"})
			return
		}
	}
}

func types(session *gocql.Session) {
	check(session.Query("INSERT INTO shop.types (id, a_tuple) VALUES (2, (?, ?))", 1, "one").Exec())
	for name, value := range values {
		check(session.Query("UPDATE shop.types SET "+name+" = ? WHERE id = ?", value, 2).Exec())
	}
	for id := 1; id <= 2; id++ {
		for name, value := range values {
			found := reflect.New(reflect.TypeOf(value))
			check(session.Query("SELECT "+name+" FROM shop.types WHERE id = ?", id).Scan(found.Interface()))
			same(found.Elem().Interface(), value)
		}
		var number int
		var word string
		check(session.Query("SELECT a_tuple FROM shop.types WHERE id = ?", id).Scan(&number, &word))
		same([]any{number, word}, []any{1, "one"})
	}
}

func batchesAndPages(session *gocql.Session) {
	const insert = "INSERT INTO shop.orders (customer, item, note) VALUES (?, ?, 'new')"
	batch := session.NewBatch(gocql.LoggedBatch)
	var expected, found []int
	for item := 24; item >= 0; item-- {
		batch.Query(insert, "ann", item)
		expected = append(expected, item)
	}
	batch.Query(insert, "bob", 1)
	check(session.ExecuteBatch(batch))
	rows := session.Query("SELECT item FROM shop.orders WHERE customer = ?", "ann").PageSize(10).Iter()
	same(rows.NumRows(), 10)
	for item := 0; rows.Scan(&item); {
		found = append(found, item)
	}
	check(rows.Close())
	same(found, expected)
	same(session.Query("SELECT a FROM placed.events WHERE p = 1 AND kind = 'rare' ALLOW FILTERING").Iter().NumRows(), 2)
}

func alter(session *gocql.Session) {
	// The driver has its own copy of the columns for each node, and asks the nodes in turn.
	expect := func(expected map[string]any) {
		for range 6 {
			row := map[string]any{}
			check(session.Query("SELECT * FROM shop.orders WHERE customer = 'bob'").MapScan(row))
			same(row, expected)
		}
	}
	expect(map[string]any{"customer": "bob", "item": 1, "note": "new"})
	check(session.Query("ALTER TABLE shop.orders ADD amount int").Exec())
	check(session.Query("UPDATE shop.orders SET amount = 7 WHERE customer = 'bob' AND item = 1").Exec())
	expect(map[string]any{"customer": "bob", "item": 1, "amount": 7, "note": "new"})
}

func counters(session *gocql.Session) {
	for _, amount := range []int64{5, -2} {
		check(session.Query("UPDATE shop.visits SET n = n + ? WHERE page = ?", amount, "home").Exec())
	}
	var sum int64
	check(session.Query("SELECT n FROM shop.visits WHERE page = ?", "home").Scan(&sum))
	same(sum, int64(3))
}

func roles(session *gocql.Session) {
	var refusal gocql.RequestError
	same(errors.As(session.Query("TRUNCATE placed.owners").Exec(), &refusal), true)
	same(refusal.Code(), gocql.ErrCodeUnauthorized)
}

func owners(session *gocql.Session) {
	// The driver opens its connections in the background, and asks any node while the owner has none.
	asked := map[string]bool{}
	for len(asked) < 3 {
		rows := session.Query("SELECT key FROM system.local").Iter()
		check(rows.Close())
		asked[rows.Host().HostID()] = true
	}
	for key := range 20 {
		var owner string
		rows := session.Query("SELECT value FROM placed.owners WHERE key = ?", fmt.Sprint("k", key)).Iter()
		rows.Scan(&owner)
		check(rows.Close())
		same(rows.Host().ConnectAddress().String(), owner)
	}
}

func nodeLoss(session *gocql.Session) {
	var written atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			for !stop.Load() {
				check(session.Query("INSERT INTO shop.load (id) VALUES (?)", written.Add(1)).Idempotent(true).Exec())
			}
		})
	}
	writes := func(count int64) {
		for goal := written.Load() + count; written.Load() < goal; {
			time.Sleep(5 * time.Millisecond)
		}
	}
	writes(200)
	check(exec.Command("sh", "-c", os.Getenv("KILL_NODE")).Run())
	writes(200)
	stop.Store(true)
	writers.Wait()
	var count int64
	check(session.Query("SELECT count(*) FROM shop.load").Idempotent(true).Scan(&count))
	same(count, written.Load())
}

// framings sends and receives a text of several segments in each version and compression of the driver.
func framings(cluster gocql.ClusterConfig) {
	text := strings.Repeat("kula ", 60000)
	for version, offered := range compressors {
		for _, compressor := range offered {
			cluster.ProtoVersion, cluster.Compressor = version, compressor
			cluster.PoolConfig.HostSelectionPolicy = gocql.RoundRobinHostPolicy()
			session := must(cluster.CreateSession())
			var echoed string
			check(session.Query("SELECT (text) ? FROM system.local", text).Scan(&echoed))
			same(echoed, text)
			session.Close()
		}
	}
}

func main() {
	cluster := gocql.NewCluster(os.Getenv("CONTACT"))
	// Version 1 knows the owners only in the session's keyspace.
	cluster.Keyspace = "placed"
	cluster.Timeout = 30 * time.Second
	cluster.ConnectTimeout = cluster.Timeout
	cluster.PoolConfig.HostSelectionPolicy = gocql.TokenAwareHostPolicy(gocql.RoundRobinHostPolicy())
	cluster.RetryPolicy = &gocql.SimpleRetryPolicy{NumRetries: 3}
	authority := os.Getenv("CA")
	if authority != "" {
		cluster.SslOpts = &gocql.SslOptions{CaPath: authority, EnableHostVerification: true}
		cluster.Authenticator = gocql.PasswordAuthenticator{Username: os.Getenv("ROLE"), Password: os.Getenv("PASSWORD")}
	}
	framings(*cluster)
	session := must(cluster.CreateSession())
	defer session.Close()
	run := func(name string, step func(*gocql.Session)) {
		step(session)
		fmt.Println("ok", name)
	}
	run("schema", schema)
	run("types", types)
	run("batches and pages", batchesAndPages)
	run("alter", alter)
	run("counters", counters)
	if authority != "" {
		run("roles", roles)
	}
	run("owners", owners)
	run("node loss", nodeLoss)
}

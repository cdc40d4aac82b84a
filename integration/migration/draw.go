package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// The literals of each type. Keys take only those of keyTypes.
var literals = map[string][]string{
	"int":               {"0", "-1", "7", "2147483647", "-2147483648", "blobAsInt(0x)"},
	"bigint":            {"0", "-9223372036854775808", "1700000000000", "1700000000001", "blobAsBigint(0x)"},
	"text":              {"'a'", "'it''s'", "'job-0001'", "'job-0002'", "'ünï\n😀'", "''"},
	"blob":              {"0x00", "0xff00", "0x0001", "0xff", "0x"},
	"double":            {"0.1", "-0.0", "0.0", "NaN", "-Infinity"},
	"timestamp":         {"-1", "'2024-02-29 10:00Z'", "253402300799999", "0"},
	"timeuuid":          {"ffffffff-0000-11ee-8000-000000000000", "00000000-0001-11ee-8000-000000000000", "00000000-0001-11ee-bfff-000000000001"},
	"uuid":              {"00000000-0000-4000-8000-000000000000", "ffffffff-ffff-4fff-bfff-ffffffffffff", "00000000-0001-11ee-8000-000000000000"},
	"date":              {"'1970-01-01'", "'2024-02-29'", "'0001-01-01'"},
	"varint":            {"0", "-129", "123456789012345678901234567890"},
	"inet":              {"'10.0.0.1'", "'::1'", "'fe80::2'"},
	"frozen<list<int>>": {"[1, 1]", "[2]", "[1]", "[]"},
	"boolean":           {"true", "false"},
	"decimal":           {"1.50", "-0.001", "1e40"},
	"float":             {"1.5", "-0.0", "Infinity"},
	"duration":          {"1mo2d3ns", "-5h"},
	"time":              {"'00:00:00'", "'23:59:59.999999999'"},
	"tinyint":           {"-128", "3"},
	"frozen<place>":     {"{street: 'Main'}", "{zip: 1, street: ''}"},
	"frozen<map<text, frozen<tuple<int, text>>>>": {"{'a': (1, null)}", "{}"},

	"set<text>":                   {"{'admin'}", "{'', 'b'}", "{'c', 'admin'}"},
	"list<int>":                   {"[1, 1]", "[3]", "[2, 1]"},
	"map<int, text>":              {"{1: 'a'}", "{2: '', 1: 'b'}"},
	"map<text, frozen<set<int>>>": {"{'x': {}}", "{'y': {2, 1}}"},
	"place":                       {"{street: 'Side'}", "{zip: 9, street: 'a'}"},
}
var keyTypes = []string{"int", "bigint", "text", "blob", "double", "timestamp", "timeuuid", "uuid", "date", "varint", "inet", "frozen<list<int>>"}
var scalarTypes = append([]string{"boolean", "decimal", "float", "duration", "time", "tinyint", "frozen<place>", "frozen<map<text, frozen<tuple<int, text>>>>"}, keyTypes...)
var collectionTypes = []string{"set<text>", "list<int>", "map<int, text>", "map<text, frozen<set<int>>>", "place"}

// tombstoneThreshold is the tombstone_failure_threshold with which `search` starts Cassandra.
const tombstoneThreshold = 1000

type column struct {
	name, ty string
	isStatic bool
}

func (c column) isCollection() bool { return slices.Contains(collectionTypes, c.ty) }

// table is a drawn definition with the statements that fill it.
type table struct {
	name                           string
	partition, clustering, columns []column
	definition, writes             []string
	// The rows of a compact table with values have no TTL of their own.
	lacksMarkers bool
	// A compact table of keys alone shows each row's stamp in the column `value` after DROP COMPACT STORAGE.
	showsMarkers bool
	// The likeliest guess, or the stated TTL, is right for every row of this table.
	isGuessedRight bool
	statesTTL      bool
	// The conditions of all rows, for a table that no scan can read.
	rows []string
}

type drawer struct {
	*rand.Rand
	keyspace string
	shortTTL int
}

func pick[T any](d drawer, from []T) T { return from[d.IntN(len(from))] }

func (d drawer) columns(prefix string, count int, types []string) (columns []column) {
	for number := range count {
		columns = append(columns, column{name: fmt.Sprintf(`"%s %d"`, prefix, number), ty: pick(d, types)})
	}
	return columns
}

func names(columns []column) (all []string) {
	for _, it := range columns {
		all = append(all, it.name)
	}
	return all
}

// table draws a table of one of the kinds in which a copy has lost data, or could.
func (d drawer) table(number int) *table {
	t := &table{name: fmt.Sprint("t", number)}
	t.partition, t.clustering = d.columns("P", 1+d.IntN(2), keyTypes), d.columns("c", d.IntN(3), keyTypes)
	t.columns = append(d.columns("v", d.IntN(3), scalarTypes), d.columns("m", d.IntN(3), collectionTypes)...)
	options := []string{fmt.Sprint("default_time_to_live = ", pick(d, []int{0, 0, d.shortTTL, 1_000_000}))}
	fill := d.history
	switch d.IntN(8) {
	case 0, 1:
		t.columns = append(d.columns("w", 1, scalarTypes), t.columns...)
		t.isGuessedRight, fill = true, d.inserts
	case 2:
		t.columns, t.isGuessedRight, t.statesTTL, fill = nil, true, true, d.inserts
	case 3:
		t.columns, options, fill = d.columns("n", 2, []string{"counter"}), []string{"comment = ''"}, d.counts
	case 4:
		t.columns = d.columns("v", map[bool]int{true: 1 + d.IntN(3), false: d.IntN(2)}[len(t.clustering) == 0], scalarTypes[:3])
		return d.compact(t, options)
	case 5:
		t.clustering = d.columns("c", 1+d.IntN(2), keyTypes)
		t.columns, options, fill = []column{{name: "v", ty: "int"}, {name: "e", ty: "set<text>"}}, []string{"comment = ''"}, d.drain
	}
	if len(t.clustering) > 0 && !t.statesTTL && d.IntN(2) == 0 {
		for _, it := range d.columns("s", 1+d.IntN(2), slices.Concat(scalarTypes[:5], collectionTypes)) {
			it.isStatic = true
			if len(t.columns) > 0 && t.columns[0].ty == "counter" {
				it.ty = "counter"
			}
			t.columns = append(t.columns, it)
		}
	}
	d.define(t, options)
	fill(t)
	return t
}

func (d drawer) define(t *table, options []string) {
	var columns, orders []string
	for _, it := range slices.Concat(t.partition, t.clustering, t.columns) {
		columns = append(columns, it.name+" "+it.ty+map[bool]string{true: " STATIC"}[it.isStatic])
	}
	for _, it := range t.clustering {
		orders = append(orders, it.name+pick(d, []string{" ASC", " DESC"}))
	}
	if len(orders) > 0 {
		options = append(options, "CLUSTERING ORDER BY ("+strings.Join(orders, ", ")+")")
	}
	key := append([]string{"(" + strings.Join(names(t.partition), ", ") + ")"}, names(t.clustering)...)
	t.definition = append(t.definition, fmt.Sprintf("CREATE TABLE %s.%s (%s, PRIMARY KEY (%s)) WITH %s",
		d.keyspace, t.name, strings.Join(columns, ", "), strings.Join(key, ", "), strings.Join(options, " AND ")))
}

// key draws the literals of a primary key. The last literal of a type may be empty, which a partition key must not be.
func (d drawer) key(t *table) (values []string) {
	for _, it := range t.partition {
		values = append(values, pick(d, literals[it.ty][:2]))
	}
	for _, it := range t.clustering {
		values = append(values, pick(d, literals[it.ty]))
	}
	return values
}

// where is the condition for the first columns of a key.
func (t *table) where(values []string) string {
	var equal []string
	for at, value := range values {
		equal = append(equal, slices.Concat(t.partition, t.clustering)[at].name+" = "+value)
	}
	return strings.Join(equal, " AND ")
}

func (d drawer) value(of column) string {
	if of.ty == "varint" && d.IntN(12) == 0 {
		// Cassandra stores a number of any length, and Kula refuses this one.
		return "blobAsVarint(0x" + strings.Repeat("7f", 5000) + ")"
	}
	return pick(d, literals[of.ty])
}

func (d drawer) ttl() string {
	return pick(d, []string{"", "", " USING TTL 0", " USING TTL 900000", fmt.Sprint(" USING TTL ", d.shortTTL), fmt.Sprint(" USING TTL ", d.shortTTL+2)})
}

// using draws a TTL, and at times a timestamp that is negative, tiny, or in nanoseconds.
func (d drawer) using() string {
	ttl := d.ttl()
	if d.IntN(5) > 0 {
		return ttl
	}
	timestamp := fmt.Sprint("TIMESTAMP ", pick(d, []int64{-1000, 10, 1_798_000_000_000_000_000})+d.Int64N(900))
	return map[bool]string{true: " USING ", false: ttl + " AND "}[ttl == ""] + timestamp
}

func (d drawer) write(t *table, format string, values ...any) {
	t.writes = append(t.writes, strings.Replace(fmt.Sprintf(format, values...), "TABLE", d.keyspace+"."+t.name, 1))
}

func (d drawer) insert(t *table, key []string, columns []column, values []string, using string) {
	all := slices.Concat(names(slices.Concat(t.partition, t.clustering))[:len(key)], names(columns))
	d.write(t, "INSERT INTO TABLE (%s) VALUES (%s)%s", strings.Join(all, ", "), strings.Join(slices.Concat(key, values), ", "), using)
}

// inserts writes whole rows, as most applications with TTLs do. The first column always has a value.
func (d drawer) inserts(t *table) {
	for range 20 {
		var values []string
		for at, it := range t.columns {
			values = append(values, map[bool]string{true: d.value(it), false: "null"}[at == 0 || d.IntN(4) > 0])
		}
		d.insert(t, d.key(t), t.columns, values, map[bool]string{true: fmt.Sprint(" USING TTL ", d.shortTTL), false: d.ttl()}[t.statesTTL])
	}
}

// history mixes inserts, updates and deletes of every kind.
func (d drawer) history(t *table) {
	for range 50 {
		key, kind := d.key(t), d.IntN(12)
		if kind < 4 || len(t.columns) == 0 && kind < 11 {
			var columns []column
			var values []string
			for _, it := range t.columns {
				if d.IntN(2) == 0 {
					columns, values = append(columns, it), append(values, d.value(it))
				}
			}
			d.insert(t, key, columns, values, d.using())
			continue
		}
		if kind == 11 {
			d.write(t, "DELETE FROM TABLE WHERE %s", t.where(key[:len(t.partition)+d.IntN(len(t.clustering)+1)]))
			continue
		}
		it := pick(d, t.columns)
		if it.isStatic {
			key = key[:len(t.partition)]
		}
		switch {
		case kind == 10:
			d.write(t, "DELETE %s FROM TABLE WHERE %s", it.name, t.where(key))
		case kind > 6 && it.ty == "place":
			d.write(t, "UPDATE TABLE%s SET %s.zip = 5 WHERE %s", d.using(), it.name, t.where(key))
		case kind > 6 && it.isCollection():
			d.write(t, "UPDATE TABLE%s SET %s = %[2]s + %s WHERE %s", d.using(), it.name, d.value(it), t.where(key))
		default:
			d.write(t, "UPDATE TABLE%s SET %s = %s WHERE %s", d.using(), it.name, d.value(it), t.where(key))
		}
	}
}

func (d drawer) counts(t *table) {
	for range 20 {
		key, it := d.key(t), pick(d, t.columns)
		if it.isStatic {
			key = key[:len(t.partition)]
		}
		d.write(t, "UPDATE TABLE SET %s = %[1]s + %d WHERE %s", it.name, d.IntN(9)-4, t.where(key))
	}
}

// compact fills a table with COMPACT STORAGE, at times with rows that lack clustering values, and may then drop the option.
func (d drawer) compact(t *table, options []string) *table {
	d.define(t, append(options, "COMPACT STORAGE"))
	hasShortRows := len(t.clustering) > 1 && d.IntN(3) > 0
	for range 20 {
		key := d.key(t)
		// A compact table takes no empty clustering value.
		for at, it := range t.clustering {
			key[len(t.partition)+at] = pick(d, literals[it.ty][:3])
		}
		if hasShortRows && d.IntN(4) == 0 {
			key = key[:len(key)-1]
		}
		columns := t.columns[:min(len(t.columns), 1+d.IntN(3))]
		var values []string
		for _, it := range columns {
			values = append(values, d.value(it))
		}
		d.insert(t, key, columns, values, d.using())
	}
	t.lacksMarkers = len(t.columns) > 0
	if d.IntN(2) == 0 {
		t.writes = append(t.writes, "ALTER TABLE "+d.keyspace+"."+t.name+" DROP COMPACT STORAGE")
		t.lacksMarkers, t.showsMarkers = false, len(t.columns) == 0
		if len(t.clustering) == 0 {
			for at := range t.columns {
				t.columns[at].isStatic = true
			}
			t.clustering, t.columns = []column{{name: "column1", ty: "text"}}, append(t.columns, column{name: "value", ty: "blob"})
		}
	}
	return t
}

// drain gives each row so many tombstones that no read passes three of them, and leaves few rows alive.
func (d drawer) drain(t *table) {
	var elements []string
	for number := range tombstoneThreshold * 2 / 5 {
		elements = append(elements, fmt.Sprintf("'%d'", number))
	}
	alive := map[string]bool{}
	for range 14 {
		key := d.key(t)
		partition := t.where(key[:len(t.partition)])
		d.write(t, "UPDATE TABLE SET e = e - {%s} WHERE %s", strings.Join(elements, ", "), t.where(key))
		// Static columns can be read only beside a row.
		if d.IntN(5) == 0 || len(t.columns) > 2 && !alive[partition] {
			columns := slices.Concat(t.columns[:1], t.columns[2:])
			var values []string
			for _, it := range columns {
				values = append(values, d.value(it))
			}
			d.insert(t, key, columns, values, "")
			alive[partition] = true
		}
		if !slices.Contains(t.rows, t.where(key)) {
			t.rows = append(t.rows, t.where(key))
		}
	}
}

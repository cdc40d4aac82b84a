//go:build version2

package main

import (
	gocql "github.com/apache/cassandra-gocql-driver/v2"
	"github.com/apache/cassandra-gocql-driver/v2/lz4"
	"github.com/apache/cassandra-gocql-driver/v2/snappy"
)

// The compressors of each protocol version.
var compressors = map[int][]gocql.Compressor{
	4: {nil, lz4.LZ4Compressor{}, snappy.SnappyCompressor{}},
	5: {nil, lz4.LZ4Compressor{}},
}

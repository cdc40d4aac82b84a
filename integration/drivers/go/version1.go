//go:build !version2

package main

import "github.com/gocql/gocql"

// The compressors of each protocol version.
var compressors = map[int][]gocql.Compressor{4: {nil, gocql.SnappyCompressor{}}}

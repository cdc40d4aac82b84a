//go:build tools

// This import keeps version 2 of the driver in go.mod; `run 2` builds the scenario with it.
package main

import _ "github.com/apache/cassandra-gocql-driver/v2"

package main

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/anishathalye/porcupine"
)

// A request sets its row from expected to value, or reads it if value is 0. No value is written twice, and 0 is an absent row.
type request struct {
	key             int
	expected, value int64
}

// The state of a row is its value, and each answer is the value that its request found.
var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, output any) (bool, any) {
		if asked := input.(request); asked.value != 0 && state == asked.expected {
			return state == output, asked.value
		}
		return state == output, state
	},
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byKey := make([][]porcupine.Operation, keys)
		for _, operation := range all {
			key := operation.Input.(request).key
			byKey[key] = append(byKey[key], operation)
		}
		return byKey
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v found %v", input, output) },
}

type history struct {
	mutex             sync.Mutex
	answered, unknown []porcupine.Operation
	applied, values   atomic.Int64
}

// add records an operation. One without an output is a write whose outcome is unknown.
func (h *history) add(operation porcupine.Operation) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if operation.Output == nil {
		h.unknown = append(h.unknown, operation)
	} else {
		h.answered = append(h.answered, operation)
	}
}

// operations has the unknown writes whose value somebody found, as applied at any time after their call. The others can
// be ordered last, and would only make the search exponential.
func (h *history) operations() []porcupine.Operation {
	all, found := h.answered, map[any]bool{}
	for _, operation := range h.answered {
		found[operation.Output] = true
	}
	for _, operation := range h.unknown {
		if asked := operation.Input.(request); found[asked.value] {
			operation.Output, operation.Return = asked.expected, math.MaxInt64
			all = append(all, operation)
		}
	}
	return all
}

// The figures of a turn, or of each of its phases.

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"time"
)

// Messages can hold keys and counts, so their number needs a bound.
const errorKindsMax = 8

type figures map[string]any

func micros(span time.Duration) float64 { return float64(span) / float64(time.Microsecond) }

func percentOfCores(cpu, wall time.Duration) float64 {
	return 100 * cpu.Seconds() / wall.Seconds() / float64(runtime.NumCPU())
}

// summarise leaves out each quantile that has too few samples.
func summarise(samples []sample, wall, serverCPU time.Duration) figures {
	var latencies []time.Duration
	kinds := map[string]int{}
	for _, sample := range samples {
		if sample.err == nil {
			latencies = append(latencies, sample.latency)
		} else if kind := sample.err.Error(); len(kinds) < errorKindsMax || kinds[kind] > 0 {
			kinds[kind]++
		} else {
			kinds["others"]++
		}
	}
	slices.Sort(latencies)
	count := len(latencies)
	result := figures{
		"operations": int64(count), "errors": len(samples) - count, "errors_by_kind": kinds,
		"wall_s": wall.Seconds(), "per_second": float64(count) / wall.Seconds(),
	}
	for key, oneIn := range map[string]int{"p50_us": 2, "p99_us": 100, "p999_us": 1000} {
		if count >= oneIn {
			result[key] = micros(latencies[count-count/oneIn-1])
		}
	}
	if count > 0 {
		result["max_us"] = micros(latencies[count-1])
	}
	if count > 0 && serverCPU > 0 {
		result["node_cpu_us"] = micros(serverCPU) / float64(count)
		result["cores_percent"] = percentOfCores(serverCPU, wall)
	}
	return result
}

// measure runs one turn. A closed loop has at most count requests.
func measure(o *options, count int64, send sender) (figures, error) {
	calls := func() (int64, error) { return 0, nil }
	if o.countsCalls {
		var err error
		if calls, err = countCalls(o.pids); err != nil {
			return nil, err
		}
	}
	wokenBefore := wakeUpsOf(o.pids)
	before, err := usageOf(o.pids)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), o.span)
	defer cancel()
	var samples []sample
	if o.rate == 0 {
		samples = closedLoop(o.workers(), o.span, count, send)
	} else if samples, err = openLoop(ctx, o.workers(), o.rate, send); err != nil {
		return nil, err
	}
	wall, woken := time.Since(began), wakeUpsOf(o.pids).since(wokenBefore)
	during, err := cpuOf(o.pids...)
	if err != nil {
		return nil, err
	}
	called, err := calls()
	if err != nil {
		return nil, err
	}
	after, err := settled(o.pids, o.settle)
	if err != nil {
		return nil, err
	}
	result := summarise(samples, wall, after.servers-before.servers)
	operations := float64(result["operations"].(int64))
	if operations == 0 {
		return nil, fmt.Errorf("no request succeeded; errors: %v", result["errors_by_kind"])
	}
	result["client_cpu_us"] = micros(after.generator-before.generator) / operations
	result["machine_cpu_us"] = micros(after.machine-before.machine) / operations
	if len(o.pids) > 0 {
		result["cores_percent"] = percentOfCores(during-before.servers, wall)
		result["cpu_share_after"] = float64(after.servers-during) / float64(max(after.servers-before.servers, 1))
		result["wake_ups"], result["node_resident_bytes"] = float64(woken)/operations, residentBytes(o.pids)
		result["read_bytes"] = float64(after.read-before.read) / operations
		result["written_bytes"] = float64(after.written-before.written) / operations
	}
	if o.countsCalls {
		result["system_calls"] = float64(called) / operations
	}
	return result, nil
}

// A mark begins a phase, and ends the one before it. Nothing counts in a phase without a name.
type mark struct {
	name      string
	at        time.Time
	serverCPU time.Duration
}

// measurePhases runs one open loop until names ends. It counts no wake-ups, because reading them would delay requests.
func measurePhases(o *options, names io.Reader, send sender) (map[string]figures, error) {
	ctx, cancel := context.WithTimeout(context.Background(), o.span)
	defer cancel()
	var marks []mark
	var unread error
	go func() {
		defer cancel()
		for lines, hasMore := bufio.NewScanner(names), true; hasMore; {
			hasMore = lines.Scan()
			cpu, err := cpuOf(o.pids...)
			marks, unread = append(marks, mark{lines.Text(), time.Now(), cpu}), errors.Join(unread, err, lines.Err())
		}
	}()
	samples, err := openLoop(ctx, o.workers(), o.rate, send)
	if !errors.Is(ctx.Err(), context.Canceled) {
		return nil, errors.Join(err, errors.New("the phases have not ended within --span"))
	}
	return byPhase(samples, marks), errors.Join(err, unread)
}

// byPhase gives each request to the phase in which it was due, and joins the phases of one name.
func byPhase(samples []sample, marks []mark) map[string]figures {
	type phase struct {
		samples   []sample
		wall, cpu time.Duration
	}
	phases := map[string]phase{}
	for index, end := range marks[1:] {
		start := marks[index]
		sum := phases[start.name]
		for _, sample := range samples {
			if !sample.due.Before(start.at) && sample.due.Before(end.at) {
				sum.samples = append(sum.samples, sample)
			}
		}
		phases[start.name] = phase{sum.samples, sum.wall + end.at.Sub(start.at), sum.cpu + end.serverCPU - start.serverCPU}
	}
	delete(phases, "")
	result := map[string]figures{}
	for name, sum := range phases {
		result[name] = summarise(sum.samples, sum.wall, sum.cpu)
	}
	return result
}

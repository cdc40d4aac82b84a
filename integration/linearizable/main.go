// Command linearizable checks conditional writes on real processes with Porcupine. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

// The bound of every wait, which only ends a hang.
const hang = 5 * time.Minute

// Writes that must be applied during each fault, and again after it.
const writesPerStep = 60

// Applied writes within which a planted bug must show.
const mutantWritesMax = 6000

func main() {
	nodes := cluster{nodes: map[int]*exec.Cmd{}}
	flag.StringVar(&nodes.binary, "kula", "kula", "the binary")
	flag.StringVar(&nodes.directory, "dir", "nodes", "a new directory for the nodes")
	flag.StringVar(&nodes.mutant, "mutant", "", "a bug to plant, whose history must be rejected")
	flag.BoolVar(&nodes.hasCuts, "cuts", false, "cut nodes off; only for a network namespace of its own")
	rounds, seed := flag.Int("rounds", 1, "rounds of faults"), flag.Int64("seed", 1, "the seed of victims and requests")
	flag.Parse()
	time.AfterFunc(time.Duration(*rounds+1)*hang, func() { log.Fatal("the run hangs") })
	must(os.Mkdir(nodes.directory, 0o755))
	nodes.start(1, 2, 3)
	nodes.waitHealthy()
	createTable()

	random, record, expected := rand.New(rand.NewSource(*seed)), &history{}, porcupine.Ok
	stop := startClients(random, record)
	if nodes.mutant != "" {
		expected, *rounds = porcupine.Illegal, 0
		// The bug shows only in a race, so no fixed number of writes is sure to meet it.
		for record.applied.Load() < mutantWritesMax {
			waitForWrites(record, 5*writesPerStep)
			stop()
			if !porcupine.CheckOperations(register, record.operations()) {
				break
			}
			stop = startClients(random, record)
		}
	}
	for range *rounds {
		faults(&nodes, random, record)
	}
	stop()
	nodes.kill(1, 2, 3)

	operations := record.operations()
	verdict, details := porcupine.CheckOperationsVerbose(register, operations, hang)
	log.Printf("%d answers, %d applied; %d unknown, of which %d took effect: %s",
		len(record.answered), record.applied.Load(), len(record.unknown), len(operations)-len(record.answered), verdict)
	if verdict != expected {
		must(porcupine.VisualizePath(register, details, filepath.Join(nodes.directory, "history.html")))
		log.Fatalf("the verdict should be %s", expected)
	}
}

func startClients(random *rand.Rand, record *history) (stop func()) {
	until, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for id := range 10 {
		one := client{id: id, node: 1 + id/2, random: rand.New(rand.NewSource(random.Int63())), history: record}
		clients.Go(func() { one.run(until) })
	}
	return func() {
		cancel()
		clients.Wait()
	}
}

func faults(nodes *cluster, random *rand.Rand, record *history) {
	victim := 0
	fault := func(title string, cause, heal func()) {
		victim = 1 + random.Intn(3)
		log.Print(title)
		cause()
		time.Sleep(requestTimeout)
		waitForWrites(record, writesPerStep)
		heal()
		nodes.waitHealthy()
		waitForWrites(record, writesPerStep)
	}
	fault("kill -9", func() { nodes.kill(victim) }, func() { nodes.start(victim) })
	fault("kill -9 of all", func() { nodes.kill(1, 2, 3); nodes.start(2, 3) }, func() { nodes.start(1) })
	fault("SIGSTOP", func() { nodes.signal(syscall.SIGSTOP, victim) }, func() { nodes.signal(syscall.SIGCONT, victim) })
	if nodes.hasCuts {
		var heal func()
		fault("cut", func() { heal = cut(victim) }, func() { heal() })
	}
	fault("lost disk", func() { nodes.wipe(victim) }, func() {
		nodes.start(victim)
		nodes.change(victim%3+1, "replace "+name(victim))
	})
	fault("five nodes", func() {
		nodes.start(4, 5)
		nodes.change(1, "join n4", "join n5")
	}, func() {
		nodes.change(1, "leave n4", "leave n5")
		nodes.wipe(4)
		nodes.wipe(5)
	})
}

func waitForWrites(record *history, count int64) {
	goal := record.applied.Load() + count
	eventually(func() error {
		if record.applied.Load() < goal {
			return errors.New("too few writes are applied")
		}
		return nil
	})
}

func eventually(attempt func() error) {
	deadline := time.Now().Add(hang)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			log.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

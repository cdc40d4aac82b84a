package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// Each node runs in a group of its own from here on, by which nft tells its connections apart.
const firstGroup = 61000

type cluster struct {
	binary, directory, mutant string
	hasCuts                   bool
	nodes                     map[int]*exec.Cmd
}

func address(node int) string { return fmt.Sprintf("127.66.0.%d", node) }

func name(node int) string { return fmt.Sprintf("n%d", node) }

func (c *cluster) start(nodes ...int) {
	for _, node := range nodes {
		data := filepath.Join(c.directory, name(node))
		command := exec.Command(c.binary, "node", "--name", name(node), "--address", address(node), "--data", data, "--expect=3",
			"--seed", address(1)+":7000", "--seed", address(2)+":7000", "--seed", address(3)+":7000",
			"--set=node.threads=1", "--set=storage.reserve=1073741824", "--set=repair.seal_every=2s")
		log, err := os.OpenFile(data+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
		must(err)
		command.Stdout, command.Stderr, command.Env = log, log, []string{"PAXOS_MUTANT=" + c.mutant}
		command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if c.hasCuts {
			command.SysProcAttr.Credential = &syscall.Credential{Gid: uint32(firstGroup + node)}
		}
		must(command.Start())
		must(log.Close())
		c.nodes[node] = command
	}
}

func (c *cluster) signal(signal syscall.Signal, nodes ...int) {
	for _, node := range nodes {
		must(c.nodes[node].Process.Signal(signal))
	}
}

func (c *cluster) kill(nodes ...int) {
	c.signal(syscall.SIGKILL, nodes...)
	for _, node := range nodes {
		_, err := c.nodes[node].Process.Wait()
		must(err)
	}
}

func (c *cluster) wipe(node int) {
	c.kill(node)
	must(os.RemoveAll(filepath.Join(c.directory, name(node))))
}

// cut drops the packets between a node and its peers. The function that it returns heals the cut.
func cut(node int) func() {
	rules := fmt.Sprintf("add table ip cut; add chain ip cut out { type filter hook output priority 0; }; "+
		"add rule ip cut out ip daddr %s tcp dport 7000 drop; add rule ip cut out meta skgid %d tcp dport 7000 drop",
		address(node), firstGroup+node)
	must(exec.Command("nft", rules).Run())
	return func() { must(exec.Command("nft", "delete table ip cut").Run()) }
}

func (c *cluster) ask(node int, words string) ([]byte, error) {
	flags := fmt.Sprintf("--at=http://%s:7080 --output=json --timeout=60s --yes %s", address(node), words)
	output, err := exec.Command(c.binary, strings.Fields(flags)...).Output()
	if failure, ok := err.(*exec.ExitError); ok {
		err = fmt.Errorf("kula %s: %s%s", words, output, failure.Stderr)
	}
	return output, err
}

func (c *cluster) insist(node int, words string) {
	eventually(func() error {
		_, err := c.ask(node, words)
		return err
	})
}

func (c *cluster) waitHealthy() {
	for node := 1; node <= 3; node++ {
		c.insist(node, "status")
	}
}

// change stages the steps through a node, commits them, and waits for the end of the move.
func (c *cluster) change(node int, steps ...string) {
	for _, step := range steps {
		c.insist(node, "plan "+step)
	}
	eventually(func() error {
		var plan struct{ Version int }
		shown, err := c.ask(node, "plan show")
		if err == nil {
			must(json.Unmarshal(shown, &plan))
			_, err = c.ask(node, fmt.Sprintf("plan commit --wait --version %d", plan.Version))
		}
		return err
	})
}

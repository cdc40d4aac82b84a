// The kernel's accounts of CPU time, wake-ups, system calls and the bytes of devices.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

const (
	// Servers are idle once they use at most idleCPU within idleWindow.
	idleWindow = 100 * time.Millisecond
	idleCPU    = 10 * time.Millisecond
	// The unit of /proc/stat.
	tick = 10 * time.Millisecond
)

var programStart = time.Now()

// cpuOf is the user and system time of these processes, with that of their ended threads.
func cpuOf(pids ...int) (sum time.Duration, err error) {
	for _, pid := range pids {
		// Linux's number of the clock that clock_getcpuclockid(3) returns.
		clock := ^pid<<3 | 2
		var used syscall.Timespec
		if _, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&used)), 0); errno != 0 {
			return 0, fmt.Errorf("there is no process %d: %w", pid, errno)
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}

// The machine's time includes the kernel's own threads, which work for the servers too. Only its differences have a meaning.
type usage struct {
	servers, generator, machine time.Duration
	// Bytes that the servers had the device read and write.
	read, written int64
}

func usageOf(pids []int) (used usage, err error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return used, err
	}
	var user, nice, system, idle, wait, hard, soft, stolen time.Duration
	if _, err = fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &wait, &hard, &soft, &stolen); err != nil {
		return used, err
	}
	// The kernel measures idle time, but only samples busy time at its ticks, which miss the short bursts of a moderate load.
	cores := time.Duration(strings.Count(string(stat), "\ncpu"))
	used.machine = cores*time.Since(programStart) - (idle+wait+stolen)*tick
	for _, pid := range pids {
		file := fmt.Sprintf("/proc/%d/io", pid)
		used.read += field(file, "read_bytes")
		used.written += field(file, "write_bytes")
	}
	if used.generator, err = cpuOf(os.Getpid()); err == nil {
		used.servers, err = cpuOf(pids...)
	}
	return used, err
}

// settled is the usage once the servers are idle, or after most. Flushes and merges belong to the turn that caused them.
func settled(pids []int, most time.Duration) (usage, error) {
	last, err := usageOf(pids)
	for began := time.Now(); err == nil && time.Since(began) < most; {
		time.Sleep(idleWindow)
		before := last
		if last, err = usageOf(pids); last.servers-before.servers <= idleCPU {
			break
		}
	}
	return last, err
}

// wakeUps has the voluntary context switches of each thread. A sum would fall when a thread ends.
type wakeUps map[string]int64

func wakeUpsOf(pids []int) wakeUps {
	all := wakeUps{}
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		for _, thread := range threads {
			all[thread] = field(thread+"/status", "voluntary_ctxt_switches")
		}
	}
	return all
}

func (after wakeUps) since(before wakeUps) (sum int64) {
	for thread, count := range after {
		sum += max(0, count-before[thread])
	}
	return sum
}

func residentBytes(pids []int) (sum int64) {
	for _, pid := range pids {
		sum += field(fmt.Sprintf("/proc/%d/status", pid), "VmRSS") << 10
	}
	return sum
}

// countCalls begins to count the system calls of these processes. The result ends that, and gives their number.
func countCalls(pids []int) (func() (int64, error), error) {
	list := strings.ReplaceAll(strings.Trim(fmt.Sprint(pids), "[]"), " ", ",")
	// perf counts for as long as its command runs, and cat says by its echo that it does.
	perf, printed := exec.Command("perf", "stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", list, "cat"), new(strings.Builder)
	perf.Stderr = printed
	input, _ := perf.StdinPipe()
	output, _ := perf.StdoutPipe()
	if err := perf.Start(); err != nil {
		return nil, err
	}
	_, _ = input.Write([]byte{0})
	_, _ = output.Read([]byte{0})
	return func() (count int64, err error) {
		_, _ = input.Close(), perf.Wait()
		if _, err = fmt.Sscanf(printed.String(), "%d,", &count); err != nil {
			err = fmt.Errorf("perf has counted nothing: %s", printed)
		}
		return count, err
	}, nil
}

// field is 0 for a thread that has ended.
func field(file, name string) (value int64) {
	status, _ := os.ReadFile(file)
	_, rest, _ := strings.Cut(string(status), "\n"+name+":")
	_, _ = fmt.Sscan(rest, &value)
	return value
}

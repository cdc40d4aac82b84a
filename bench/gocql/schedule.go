// When requests are sent: each after an answer, or at a fixed rate.

package main

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	unlimited = math.MaxInt64
	// An open loop gives up a request that no worker took within this time, so that an overloaded turn ends.
	backlogMax = 10 * time.Second
)

var errNotSent = errors.New("not sent, because the servers were too far behind")

// A sender sends the request with this number, and waits for its answer.
type sender func(number int64) error

type sample struct {
	due time.Time
	// Latency counts from due, so a stall also shows in the requests that had to wait behind it.
	latency time.Duration
	err     error
}

// closedLoop ends after span, or after count requests.
func closedLoop(workers int, span time.Duration, count int64, send sender) []sample {
	var next atomic.Int64
	end := time.Now().Add(span)
	return gather(workers, func() (samples []sample) {
		for {
			number, due := next.Add(1)-1, time.Now()
			if number >= count || due.After(end) {
				return samples
			}
			err := send(number)
			samples = append(samples, sample{due, time.Since(due), err})
		}
	})
}

// openLoop has a sample for each request that is due before the context ends.
func openLoop(ctx context.Context, workers int, rate float64, send sender) ([]sample, error) {
	interval, start := time.Duration(float64(time.Second)/rate), time.Now()
	timer, err := newTimer(interval)
	if err != nil {
		return nil, err
	}
	defer timer.Close()
	ended, numbers := make(chan time.Time, 1), make(chan int64)
	context.AfterFunc(ctx, func() { ended <- time.Now() })
	dueOf := func(number int64) time.Time { return start.Add(time.Duration(number+1) * interval) }
	go func() {
		defer close(numbers)
		var ticks [8]byte
		for number, isOver := int64(0), false; !isOver && err == nil; {
			_, err = timer.Read(ticks[:])
			until := time.Now()
			select {
			case until = <-ended:
				isOver = true
			default:
			}
			for ; !dueOf(number).After(until); number++ {
				numbers <- number
			}
		}
	}()
	all := gather(workers, func() (samples []sample) {
		for number := range numbers {
			due, outcome := dueOf(number), errNotSent
			if time.Since(due) < backlogMax {
				outcome = send(number)
			}
			samples = append(samples, sample{due, time.Since(due), outcome})
		}
		return samples
	})
	return all, err
}

func gather(workers int, work func() []sample) []sample {
	var group sync.WaitGroup
	each := make([][]sample, workers)
	for worker := range each {
		group.Go(func() { each[worker] = work() })
	}
	group.Wait()
	return slices.Concat(each...)
}

// newTimer returns a file that is readable after each interval. Go's own timers wake an idle process in steps of a
// millisecond, which is more than most requests take.
func newTimer(interval time.Duration) (*os.File, error) {
	const monotonicClock = 1
	descriptor, _, errno := syscall.Syscall(syscall.SYS_TIMERFD_CREATE, monotonicClock, syscall.O_NONBLOCK, 0)
	if errno != 0 {
		return nil, os.NewSyscallError("timerfd_create", errno)
	}
	timer, period := os.NewFile(descriptor, "timer"), syscall.NsecToTimespec(interval.Nanoseconds())
	setting := [2]syscall.Timespec{period, period}
	_, _, errno = syscall.Syscall6(syscall.SYS_TIMERFD_SETTIME, descriptor, 0, uintptr(unsafe.Pointer(&setting)), 0, 0, 0)
	if errno != 0 {
		return nil, errors.Join(os.NewSyscallError("timerfd_settime", errno), timer.Close())
	}
	return timer, nil
}

package main

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func parsed(t *testing.T, line string) *options {
	t.Helper()
	o, err := parse(strings.Fields(line + " --nodes 127.0.0.1:1"))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestAStallDelaysAllRequestsThatAreDueBehindIt(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	samples, err := openLoop(ctx, 1, 1000, func(number int64) error {
		if number == 0 {
			time.Sleep(50 * time.Millisecond)
			cancel()
		}
		return nil
	})
	if err != nil || len(samples) < 50 {
		t.Fatal(len(samples), err)
	}
	for number, sample := range samples[:50] {
		if sample.latency < time.Duration(50-number)*time.Millisecond {
			t.Errorf("request %d took only %v", number, sample.latency)
		}
	}
}

func TestAQuantileNeedsEnoughSuccesses(t *testing.T) {
	samples := []sample{{latency: time.Hour, err: errors.New("late")}}
	for rank := range time.Duration(1000) {
		samples = append(samples, sample{latency: (1000 - rank) * time.Microsecond})
	}
	all := summarise(samples, time.Second, time.Second)
	for key, wanted := range (figures{"p50_us": 500.0, "p99_us": 990.0, "p999_us": 999.0, "errors": 1, "node_cpu_us": 1000.0}) {
		if all[key] != wanted {
			t.Errorf("%s is %v", key, all[key])
		}
	}
	if few := summarise(samples[:1000], time.Second, 0); few["p999_us"] != nil || few["node_cpu_us"] != nil {
		t.Error(few)
	}
}

func TestARequestCountsInThePhaseInWhichItWasDue(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	var samples []sample
	for second := range int64(12) {
		samples = append(samples, sample{due: at(second), latency: time.Minute})
	}
	all := byPhase(samples, []mark{{"calm", at(1), 0}, {"join", at(3), 0}, {"", at(7), 0}, {"calm", at(8), 0}, {"", at(9), 0}})
	if len(all) != 2 || all["calm"]["operations"] != int64(3) || all["calm"]["wall_s"] != 3.0 || all["join"]["operations"] != int64(4) {
		t.Error(all)
	}
}

func TestASeedRepeatsItsRequestsAndSpreadsThem(t *testing.T) {
	requests := func(line string) (all []request) {
		o := parsed(t, line)
		for number := range int64(1000) {
			all = append(all, o.request(number))
		}
		return all
	}
	mixed, keysRead := requests("mixed"), map[any]bool{}
	if !reflect.DeepEqual(mixed, requests("mixed")) || reflect.DeepEqual(mixed, requests("mixed --seed 2")) {
		t.Error("the requests do not follow from the seed")
	}
	for _, one := range mixed {
		if get, isGet := one.(read); isGet {
			keysRead[get.values[0]] = true
		}
	}
	if len(keysRead) < 430 || len(keysRead) > 550 {
		t.Error(len(keysRead))
	}
}

func TestALoadWritesEachKeyOnceOrFails(t *testing.T) {
	o := parsed(t, "load --first-key 7 --keys 300 --span 1h")
	var writes [300]atomic.Int32
	_, err := load(o, func(number int64) error {
		if writes[o.request(number).(statement).values[0].(int64)-7].Add(1); number == 0 {
			return errors.New("refused")
		}
		return nil
	})
	if err == nil || !strings.HasPrefix(err.Error(), "299 of 300") {
		t.Error(err)
	}
	for key := 1; key < len(writes); key++ {
		if count := writes[key].Load(); count != 1 {
			t.Error(key, count)
		}
	}
}

func TestAnEndedThreadTakesNoWakeUpsAway(t *testing.T) {
	if sum := (wakeUps{"stays": 12, "new": 3, "ending": 0}).since(wakeUps{"stays": 10, "ended": 90, "ending": 50}); sum != 5 {
		t.Error(sum)
	}
}

func TestBadFlagsAreRefused(t *testing.T) {
	for _, line := range []string{"scan", "get --shape batch", "put --shape none", "put --keys 0", "put --rate NaN",
		"put --phases", "load --rate 5", "put --pipeline 0", "put --value-bytes -1", "put stray"} {
		if _, err := parse(strings.Fields(line + " --nodes 127.0.0.1:1")); err == nil {
			t.Error(line)
		}
	}
	if _, err := parse([]string{"put"}); err == nil {
		t.Error("a load has a default target")
	}
}

func TestNineOfTenSkewedReadsGoToAFiftiethOfTheRows(t *testing.T) {
	o, hot := parsed(t, "get --shape skewed --keys 5000"), 0
	for number := range int64(1000) {
		if o.request(number).(read).values[0].(int64) < 100 {
			hot++
		}
	}
	if hot < 870 || hot > 935 {
		t.Error(hot)
	}
}

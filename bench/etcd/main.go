// The load generator of bench/etcd_speed.py. See README.md.
//
// Usage: PROGRAM millrace|etcd put-if|handover|put WORKERS ADDRESS...
//
// It prints "ready" after a warm-up, measures until its input ends, and prints the result as JSON.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// A step does one operation, and returns the time that counts.
type step func() time.Duration

var workloads = map[string]func(connect func() client) step{
	"put-if":   func(connect func() client) step { return timed(connect().putIf) },
	"put":      func(connect func() client) step { return timed(connect().put) },
	"handover": handover,
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func timed(operation func()) step {
	return func() time.Duration {
		begun := time.Now()
		operation()
		return time.Since(begun)
	}
}

// handover passes a lock back and forth between two clients.
func handover(connect func() client) step {
	holder, waiter := connect(), connect()
	holder.acquire()
	acquired := make(chan time.Time, 1)
	return func() time.Duration {
		go func() {
			waiter.acquire()
			acquired <- time.Now()
		}()
		// etcd serves new watches of past revisions every 100 ms. A shorter hold would measure that delay.
		time.Sleep(150*time.Millisecond + rand.N(50*time.Millisecond))
		released := time.Now()
		holder.release()
		taken := (<-acquired).Sub(released)
		if taken < 0 {
			log.Fatal("the lock had two holders")
		}
		holder, waiter = waiter, holder
		return taken
	}
}

func main() {
	if len(os.Args) < 5 || systems[os.Args[1]] == nil || workloads[os.Args[2]] == nil {
		log.Fatal("arguments: millrace|etcd put-if|handover|put WORKERS ADDRESS...")
	}
	system, workload, addresses := systems[os.Args[1]], workloads[os.Args[2]], os.Args[4:]
	samples := make([][]time.Duration, must(strconv.Atoi(os.Args[3])))
	var connected, running sync.WaitGroup
	var isWarm, isOver atomic.Bool
	connected.Add(len(samples))
	for worker := range samples {
		running.Go(func() {
			key := fmt.Sprintf("%016x", rand.Uint64())
			next := workload(func() client { return system(addresses, key) })
			next()
			connected.Done()
			for !isOver.Load() {
				if taken := next(); isWarm.Load() {
					samples[worker] = append(samples[worker], taken)
				}
			}
		})
	}
	connected.Wait()
	time.Sleep(time.Second)
	begun := time.Now()
	isWarm.Store(true)
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
	isOver.Store(true)
	running.Wait()
	result := map[string]any{"seconds": time.Since(begun).Seconds(), "nanoseconds": slices.Concat(samples...)}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

// The clients of franz-go with their defaults, as adoption_move.py describes them. The module in bench/clients/franz-go
// pins the dependencies.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const pause = 50 * time.Millisecond

var (
	stopped atomic.Bool
	always  = context.Background()
)

func connect(options ...kgo.Opt) *kgo.Client {
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	client, err := kgo.NewClient(append(options, seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func record(partition int, value string) *kgo.Record {
	return &kgo.Record{Topic: os.Args[2], Partition: int32(partition), Value: []byte(value)}
}

func produce() {
	client := connect()
	for number := 0; !stopped.Load(); number++ {
		client.Produce(always, record(number%3, fmt.Sprint("p", number)), func(done *kgo.Record, err error) {
			if err != nil {
				fmt.Println("failed", err)
			} else {
				fmt.Println("acked", string(done.Value))
			}
		})
		time.Sleep(pause)
	}
	if err := client.Flush(always); err != nil {
		fmt.Println("failed", err)
	}
}

// Returns whether the transaction is committed, or an error that ends the producer.
func transaction(client *kgo.Client, name string) (bool, error) {
	if err := client.BeginTransaction(); err != nil {
		return false, err
	}
	if err := client.ProduceSync(always, record(0, name+"a"), record(1, name+"b")).FirstErr(); err != nil {
		fmt.Println("error", err)
		return false, client.EndTransaction(always, kgo.TryAbort)
	}
	return true, client.EndTransaction(always, kgo.TryCommit)
}

func transact() {
	client := connect(kgo.TransactionalID(os.Args[2]))
	for number := 0; !stopped.Load(); time.Sleep(pause) {
		name := fmt.Sprint("t", number)
		if isCommitted, err := transaction(client, name); err != nil {
			fmt.Println("fatal", err)
			client.Close()
			client = connect(kgo.TransactionalID(os.Args[2]))
			number++
		} else if isCommitted {
			fmt.Println("committed", name)
			number++
		}
	}
}

func consume() {
	client := connect(kgo.ConsumerGroup(os.Args[2]), kgo.ConsumeTopics(os.Args[2]),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for {
		client.PollFetches(always).EachRecord(func(one *kgo.Record) { fmt.Println("read", string(one.Value)) })
	}
}

func main() {
	var writers sync.WaitGroup
	for _, write := range []func(){produce, transact} {
		writers.Add(1)
		go func() { defer writers.Done(); write() }()
	}
	go consume()
	_, _ = io.ReadAll(os.Stdin)
	stopped.Store(true)
	writers.Wait()
	fmt.Println("done")
	select {}
}

// Sends jobs to a queue, works on them, and prints the figures as JSON. `../queue_speed.py` runs it.
//
// A job's value begins with its number and its due time. The program fails if a job comes early, or out of order.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	address  = flag.String("address", "", "Kafka addresses, or an AMQP URL")
	queue    = flag.String("queue", "jobs", "the topic and the share group, or the quorum queue")
	jobs     = flag.Int("jobs", 100_000, "the number of jobs")
	keys     = flag.Int("keys", 0, "the number of keys; 0 for none")
	ordered  = flag.Bool("ordered", false, "check the order of each key")
	workers  = flag.Int("workers", 4, "the number of workers")
	prefetch = flag.Int("prefetch", 500, "the most jobs of one fetch")
	work     = flag.Duration("work", 0, "the time of one job")
	delay    = flag.Duration("delay", 0, "the time from the start until the first job is due; 0 for no due times")
	spread   = flag.Duration("spread", 0, "the due times are random within this time")
	backlog  = flag.Bool("backlog", false, "the workers begin when all jobs are written")
)

const valueBytes = 100

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// tally judges the jobs that the workers have done.
type tally struct {
	sync.Mutex
	seen  []bool
	left  int
	late  []float64
	first time.Time
	done  chan struct{}
}

func (t *tally) run(value []byte) {
	number, due, now := int(binary.BigEndian.Uint64(value)), time.UnixMilli(int64(binary.BigEndian.Uint64(value[8:]))), time.Now()
	t.Lock()
	if now.Before(due) || (*ordered && number >= *keys && !t.seen[number-*keys]) {
		log.Fatalf("job %d is early or out of order", number)
	}
	if t.first.IsZero() {
		t.first = now
	}
	t.Unlock()
	time.Sleep(*work)
	t.Lock()
	defer t.Unlock()
	if !t.seen[number] {
		t.seen[number], t.left, t.late = true, t.left-1, append(t.late, now.Sub(due).Seconds()*1000)
		if t.left == 0 {
			close(t.done)
		}
	}
}

// each calls `send` for all jobs.
func each(send func(key, value []byte, due time.Time)) {
	start := time.Now()
	for number := range *jobs {
		due, value, key := time.Now(), make([]byte, valueBytes), []byte(nil)
		if *delay > 0 {
			due = start.Add(*delay + time.Duration(rand.Int63n(int64(*spread)+1)))
		}
		if *keys > 0 {
			key = []byte(strconv.Itoa(number % *keys))
		}
		binary.BigEndian.PutUint64(value, uint64(number))
		binary.BigEndian.PutUint64(value[8:], uint64(due.UnixMilli()))
		send(key, value, due)
	}
}

func kafka(t *tally) (produce, worker func()) {
	seeds, ctx := kgo.SeedBrokers(strings.Split(*address, ",")...), context.Background()
	produce = func() {
		// 16 KiB and no compression are the defaults of Java's producer.
		client := must(kgo.NewClient(seeds, kgo.ProducerBatchMaxBytes(16<<10), kgo.ProducerBatchCompression(kgo.NoCompression())))
		each(func(key, value []byte, due time.Time) {
			client.Produce(ctx, &kgo.Record{Topic: *queue, Key: key, Value: value, Timestamp: due}, func(_ *kgo.Record, err error) { check(err) })
		})
		check(client.Flush(ctx))
	}
	worker = func() {
		client := must(kgo.NewClient(seeds, kgo.ShareGroup(*queue), kgo.ConsumeTopics(*queue), kgo.ShareMaxRecords(int32(*prefetch)), kgo.ShareMaxRecordsStrict()))
		for {
			client.PollFetches(ctx).EachRecord(func(job *kgo.Record) {
				t.run(job.Value)
				job.Ack(kgo.AckAccept)
			})
		}
	}
	return
}

func rabbit(t *tally) (produce, worker func()) {
	open := func() *amqp.Channel { return must(must(amqp.Dial(*address)).Channel()) }
	must(open().QueueDeclare(*queue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}))
	produce = func() {
		// As many jobs may be unconfirmed as franz-go buffers.
		channel, unconfirmed, confirmed := open(), make(chan *amqp.DeferredConfirmation, 10_000), make(chan struct{})
		check(channel.Confirm(false))
		go func() {
			defer close(confirmed)
			for job := range unconfirmed {
				if !job.Wait() {
					log.Fatal("a job was refused")
				}
			}
		}()
		each(func(_, value []byte, _ time.Time) {
			unconfirmed <- must(channel.PublishWithDeferredConfirm("", *queue, false, false, amqp.Publishing{Body: value, DeliveryMode: amqp.Persistent}))
		})
		close(unconfirmed)
		<-confirmed
	}
	worker = func() {
		channel := open()
		check(channel.Qos(*prefetch, 0, false))
		count := 0
		for job := range must(channel.Consume(*queue, "", false, false, false, false, nil)) {
			t.run(job.Body)
			// Kafka's clients acknowledge many jobs at once too.
			if count++; count%(*prefetch/5+1) == 0 {
				check(job.Ack(true))
			}
		}
	}
	return
}

func main() {
	flag.Parse()
	t, connect := &tally{seen: make([]bool, *jobs), left: *jobs, done: make(chan struct{})}, kafka
	if strings.HasPrefix(*address, "amqp:") {
		connect = rabbit
	}
	produce, worker := connect(t)
	if *backlog {
		produce()
	}
	for range *workers {
		go worker()
	}
	if !*backlog {
		// The members of Kafka's share groups get their partitions with their second heartbeat.
		time.Sleep(6 * time.Second)
		produce()
	}
	<-t.done
	slices.Sort(t.late)
	figures := map[string]float64{"jobs_per_s": float64(*jobs) / time.Since(t.first).Seconds(), "late_p99_ms": t.late[len(t.late)*99/100]}
	check(json.NewEncoder(os.Stdout).Encode(figures))
}

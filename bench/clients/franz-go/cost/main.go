// The part of franz-go in bench/client_speed.py: cost produce|consume BOOTSTRAP TOPIC PARTITIONS RECORDS.
package main

import (
	"context"
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	verb, topic, background := os.Args[1], os.Args[3], context.Background()
	records, err := strconv.Atoi(os.Args[5])
	check(err)
	options := []kgo.Opt{kgo.SeedBrokers(os.Args[2]), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if verb != "produce" {
		options = append(options, kgo.ConsumeTopics(topic))
	}
	// The default of 10,000 buffered records would make tiny batches for many partitions.
	client, err := kgo.NewClient(append(options, kgo.MaxBufferedRecords(250_000))...)
	check(err)
	if verb == "produce" {
		value, done := make([]byte, 100), func(_ *kgo.Record, err error) { check(err) }
		for key := range records {
			client.Produce(background, &kgo.Record{Topic: topic, Key: strconv.AppendInt(nil, int64(key), 10), Value: value}, done)
		}
		check(client.Flush(background))
		return
	}
	for read := 0; read < records; {
		fetches := client.PollFetches(background)
		check(fetches.Err())
		fetches.EachRecord(func(*kgo.Record) { read++ })
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

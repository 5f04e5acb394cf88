// Starts the image of the first argument with Testcontainers, writes a record, and prints what a group reads.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, os.Args[1], kafka.WithClusterID("test-cluster"))
	must(err)
	brokers, err := container.Brokers(ctx)
	must(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(), kgo.ConsumerGroup("go"), kgo.ConsumeTopics("checked"),
	)
	must(err)
	must(client.ProduceSync(ctx, &kgo.Record{Topic: "checked", Value: []byte("a record")}).FirstErr())
	fetches := client.PollFetches(ctx)
	must(fetches.Err())
	fetches.EachRecord(func(record *kgo.Record) { fmt.Printf("read: %s\n", record.Value) })
	client.Close()
	must(container.Terminate(ctx))
}

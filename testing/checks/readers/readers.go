// The consumers of franz-go for the check of adoption. The module in bench/clients/franz-go pins the dependencies.
//
//	readers BOOTSTRAP TOPIC group NAME COUNT   prints the next values of a group, and commits
//	readers BOOTSTRAP TOPIC dump END...        prints each record and marker below the end of each partition
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(options ...kgo.Opt) *kgo.Client {
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	return must(kgo.NewClient(append(options, seeds, kgo.ConsumeTopics(os.Args[2]))...))
}

func poll(deadline context.Context, client *kgo.Client, count int) []*kgo.Record {
	fetches := client.PollRecords(deadline, count)
	return must(fetches.Records(), fetches.Err())
}

func group(deadline context.Context, name string, count int) {
	client := connect(kgo.ConsumerGroup(name), kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	for count > 0 {
		for _, record := range poll(deadline, client, count) {
			fmt.Println(string(record.Value))
			count--
		}
	}
	if err := client.CommitUncommittedOffsets(deadline); err != nil {
		log.Fatal(err)
	}
}

func dump(deadline context.Context, ends []string) {
	client := connect(kgo.KeepControlRecords())
	for left := len(ends); left > 0; {
		for _, r := range poll(deadline, client, 0) {
			fmt.Println(r.Partition, r.Offset, r.Attrs.CompressionType(), r.Attrs.IsControl(),
				r.Attrs.IsTransactional(), r.Attrs.TimestampType(), r.Timestamp.UnixMilli(), r.ProducerID,
				r.ProducerEpoch, r.Value == nil, fmt.Sprintf("%q %q %q", r.Key, r.Value, r.Headers))
			if fmt.Sprint(r.Offset+1) == ends[r.Partition] {
				left--
			}
		}
	}
}

func main() {
	deadline, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if os.Args[3] == "group" {
		group(deadline, os.Args[4], must(strconv.Atoi(os.Args[5])))
	} else {
		dump(deadline, os.Args[4:])
	}
}

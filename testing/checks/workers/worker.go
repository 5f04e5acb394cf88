// A worker of the check of queues, with franz-go's share consumer. `queues.py` describes it.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func run(port string, job []byte) kgo.AckStatus {
	database, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		return kgo.AckRelease
	}
	defer database.Close()
	fmt.Fprintf(database, "franz-go %s\n", job)
	switch answer, _ := bufio.NewReader(database).ReadString('\n'); answer {
	case "0\n":
		return kgo.AckAccept
	case "65\n":
		return kgo.AckReject
	}
	return kgo.AckRelease
}

func main() {
	seeds, queue := strings.Split(os.Args[1], ","), os.Args[2]
	options := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.ShareGroup(queue), kgo.ConsumeTopics(queue)}
	if hasDefaults := len(os.Args) > 4; !hasDefaults {
		options = append(options, kgo.ShareMaxRecords(10))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	for {
		client.PollFetches(context.Background()).EachRecord(func(job *kgo.Record) { job.Ack(run(os.Args[3], job.Value)) })
	}
}

// The producers of franz-go, behind the lines that `Piped` in conditional_clients.py describes.
// The module in bench/clients/franz-go pins the dependencies.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

func connect(codec string) *kgo.Client {
	batchBytes, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ProducerBatchCompression(codecs[codec]),
		kgo.ProducerBatchMaxBytes(int32(batchBytes)),
		kgo.ProducerLinger(0),
		kgo.StopProducerOnDataLossDetected(),
	}
	if os.Args[2] == "false" {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func report(record *kgo.Record, err error) {
	if err != nil {
		fmt.Println(string(record.Value), err)
	} else {
		fmt.Println(string(record.Value), record.Offset)
	}
}

func main() {
	producers := map[string]*kgo.Client{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Split(input.Text(), " ")
		if producers[words[0]] == nil {
			producers[words[0]] = connect(words[1])
		}
		record := &kgo.Record{Topic: words[2], Key: []byte(words[3]), Value: []byte(words[4])}
		for at := 5; at < len(words); at += 2 {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: words[at], Value: []byte(words[at+1])})
		}
		producers[words[0]].Produce(context.Background(), record, report)
	}
}

// Stories about records: produce, fetch, offsets, sequences and transactions.
package main

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type story struct {
	name    string
	count   int
	run     func(*client)
	isTable bool // A table is the same for each seed.
}

func stories() []story {
	return []story{
		{"log", 60, logStory, false},
		{"sequences", 20, sequenceStory, false},
		{"sessions", 15, sessionStory, false},
		{"transactions", 60, transactionStory, false},
		{"topics", 40, topicStory, false},
		{"offsets", 20, offsetStory, false},
		{"classic", 40, classicStory, false},
		{"consumer", 40, consumerStory, false},
		{"share", 25, shareStory, false},
		{"expiry", 12, expiryStory, false},
		{"pipeline", 6, pipelineStory, false},
		{"silence", 8, silenceStory, false},
		{"mixed", 8, mixedStory, false},
		{"security", 25, securityStory, false},
		{"configs", 20, configStory, false},
		{"cluster", 4, clusterStory, false},
		{"topic-keys", len(settings[2]), func(c *client) { settingTable(c, 2) }, true},
		{"group-keys", len(settings[32]), func(c *client) { settingTable(c, 32) }, true},
		{"broker-keys", len(settings[4]), func(c *client) { settingTable(c, 4) }, true},
	}
}

func pick[T any](c *client, choices ...T) T { return choices[c.Intn(len(choices))] }
func (c *client) coin() bool                { return c.Intn(2) == 0 }

// odd returns one of the oddities, which bars separate, in `percent` of the calls, and else "".
func (c *client) odd(percent int, oddities string) string {
	if choice := strings.TrimSpace(pick(c, strings.Split(oddities, "|")...)); c.Intn(100) < percent {
		return choice
	}
	return ""
}

// when returns the value that follows `odd` in the pairs, or else the usual value.
func when(odd string, usual any, pairs ...any) any {
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i] == odd {
			return pairs[i+1]
		}
	}
	return usual
}

func pairs(settings ...string) (list L) {
	for _, setting := range settings {
		if name, value, has := strings.Cut(setting, "="); has {
			list = append(list, M{"Name": name, "Value": value})
		}
	}
	return list
}

func (c *client) topic(suffix string, partitions int, settings ...string) string {
	name := c.name + suffix
	c.quiet(kmsg.CreateTopics, M{
		"Topics": M{"Topic": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": pairs(settings...)},
	})
	c.settle()
	c.learn(name)
	return name
}

const misplaced = "unknown topic|unknown partition|negative partition"

// at addresses one partition, or a wrong one for the oddities in `misplaced`.
func at(odd, topic string, partition int, fields M) M {
	fields = maps.Clone(fields)
	fields["Partition"] = when(odd, partition, "unknown partition", 99, "negative partition", -1)
	return M{
		"Topic": when(odd, topic,
			"unknown topic", topic+"-missing",
			"invalid name", "no good",
			"internal topic", "__consumer_offsets",
		),
		"Partitions": fields,
	}
}

func (c *client) records(count int) (records []kmsg.Record) {
	for range count {
		r := kmsg.Record{
			Key:              fmt.Append(nil, "k", c.Intn(4)),
			Value:            bytes.Repeat([]byte{'a' + byte(c.Intn(26))}, c.Intn(60)),
			TimestampDelta64: past + int64(c.Intn(20))*10,
		}
		if c.Intn(4) == 0 {
			r.Headers = []kmsg.Header{{Key: "h", Value: []byte("v")}, {Key: pick(c, "h", "", "é")}}
		}
		records = append(records, r)
	}
	return records
}

func (c *client) produce(label, topic string, partition int, batch []byte, transaction any) answer {
	return c.do(label, kmsg.Produce, M{
		"Acks":          -1,
		"TransactionID": transaction,
		"Topics":        at(label, topic, partition, M{"Records": batch}),
	})
}

func (c *client) oddProduce(topic string, limit int) {
	odd := c.odd(50, misplaced+`|invalid name|internal topic|no key|empty key|null value|no timestamp|
		time in seconds|time in microseconds|time 30 min ahead|time 2 h ahead|negative time|two bad records|
		size at the limit|size above the limit|large before compression|acks 2|acks 0|
		acks 0 to an unknown partition|two batches|empty batch|leader epoch 0|base offset 5|wrong CRC|
		one partition of two unknown|partition twice|no topics|wrong count|no greatest time|
		transactional id without a transaction|many records`)
	records := c.records(when(odd, 1+c.Intn(4), "two bad records", 3, "empty batch", 0, "many records", 150).(int))
	codec := c.Intn(5)
	if len(records) > 0 {
		r := &records[len(records)-1]
		r.Key = when(odd, r.Key, "no key", []byte(nil), "empty key", []byte{}, "two bad records", []byte(nil)).([]byte)
		r.Value = when(odd, r.Value,
			"null value", []byte(nil),
			"large before compression", make([]byte, 2*limit),
		).([]byte)
		r.TimestampDelta64 = when(odd, r.TimestampDelta64,
			"no timestamp", int64(-1),
			"time in seconds", past/1000,
			"time in microseconds", past*1000,
			"time 30 min ahead", start+2_400_000,
			"time 2 h ahead", start+9_000_000,
			"negative time", int64(-5000),
		).(int64)
		records[0].TimestampDelta64 = when(odd, records[0].TimestampDelta64, "two bad records", past*1000).(int64)
	}
	if strings.HasPrefix(odd, "size") {
		codec = 0
		records[0].Value = make([]byte, limit-600)
		for range 3 {
			missing := when(odd, limit, "size above the limit", limit+1).(int) - len(encode(anonymous, 0, records, nil))
			records[0].Value = make([]byte, len(records[0].Value)+missing)
		}
	}
	if odd == "empty batch" {
		codec = 0
	}
	batch := encode(anonymous, codec, records, func(b *kmsg.RecordBatch) {
		switch odd {
		case "leader epoch 0":
			b.PartitionLeaderEpoch = 0
		case "base offset 5":
			b.FirstOffset = 5
		case "wrong CRC":
			b.CRC = 1
		case "wrong count":
			b.NumRecords++
		case "no greatest time":
			b.MaxTimestamp = -1
		}
	})
	part := M{"Records": when(odd, batch, "two batches", slices.Concat(batch, batch))}
	partition := c.Intn(4) / 3
	here := at(odd, topic, partition, part)
	nowhere := at("unknown partition", topic, 0, part)
	c.do(odd, kmsg.Produce, M{
		"Acks":          when(odd, pick(c, -1, 1), "acks 2", 2, "acks 0", 0, "acks 0 to an unknown partition", 0),
		"TransactionID": when(odd, nil, "transactional id without a transaction", c.name),
		"detail":        fmt.Sprint("codec ", codec),
		"min":           when(fmt.Sprint(codec), 3, "4", 7),
		"max":           when(odd, 99, "internal topic", 12, "invalid name", 12),
		"Topics": when(odd, here,
			"one partition of two unknown", L{here, nowhere},
			"partition twice", L{here, here},
			"no topics", L{},
			"acks 0 to an unknown partition", nowhere,
		),
	})
	if odd == "acks 0" {
		c.do("after acks 0", kmsg.ListOffsets, M{
			"ReplicaID": -1,
			"Topics":    at("", topic, partition, M{"Timestamp": -1}),
		})
		c.produce("", topic, partition, batch, nil)
	}
}

func (c *client) epochs(odd string) any {
	return when(odd, pick(c, -1, c.epoch), "newer leader epoch", c.epoch+1, "current epoch 0", 0)
}

func (c *client) fetch(odd, topic string, offset, isolation int) {
	part := M{
		"FetchOffset":        when(odd, offset, "offset beyond the end", 9999, "offset -1", -1, "offset -2", -2),
		"CurrentLeaderEpoch": c.epochs(odd),
		"PartitionMaxBytes": when(odd, 1<<22,
			"partition limit 1", 1,
			"partition limit 0", 0,
			"partition limit 300", 300,
		),
	}
	topics := at(odd, topic, 0, part)
	other := maps.Clone(part)
	other["FetchOffset"] = 0
	other["Partition"] = 1
	topics["Partitions"] = when(odd, L{topics["Partitions"], other},
		"partition twice", L{topics["Partitions"], topics["Partitions"]},
		"no partitions", L{},
	)
	began := time.Now()
	c.do(odd, kmsg.Fetch, M{
		"Topics":         topics,
		"IsolationLevel": isolation,
		"MaxBytes":       when(odd, 1<<24, "limit 1", 1, "limit 0", 0, "limit 300", 300),
		"MaxWaitMillis":  when(odd, 0, "high minimum", 1500),
		"MinBytes":       when(odd, 1, "high minimum", 1<<23),
		"Rack":           when(odd, "", "rack", "r1"),
		"ReplicaID":      when(odd, -1, "debugging replica", -2),
		"max":            when(odd, 99, "invalid name", 12, "debugging replica", 14),
	})
	if odd == "high minimum" {
		c.note("Waited", time.Since(began) > 1400*time.Millisecond)
	}
}

func (c *client) listOffsets(topic string, isolation int) {
	odd := c.odd(25, misplaced+"|invalid name|partition twice|newer leader epoch|time -7")
	what := pick(c,
		"latest", "earliest", "by time", "by time", "greatest time", "earliest local", "latest tiered", "time 0",
		"future time", "earliest to upload",
	)
	moment := when(odd,
		when(what, past+int64(c.Intn(42))*5,
			"latest", -1,
			"earliest", -2,
			"greatest time", -3,
			"earliest local", -4,
			"latest tiered", -5,
			"earliest to upload", -6,
			"time 0", 0,
			"future time", start*2,
		),
		"time -7", -7,
	)
	topics := at(odd, topic, c.Intn(4)/3, M{"Timestamp": moment, "CurrentLeaderEpoch": c.epochs(odd)})
	if odd == "partition twice" {
		topics["Partitions"] = L{topics["Partitions"], topics["Partitions"]}
	}
	c.do(when(odd, odd, "", what).(string), kmsg.ListOffsets, M{
		"Topics":         topics,
		"IsolationLevel": isolation,
		"ReplicaID":      -1,
		"detail":         what,
		"min": when(what, 1,
			"greatest time", 7,
			"earliest local", 8,
			"latest tiered", 9,
			"earliest to upload", 11,
		),
	})
}

func logStory(c *client) {
	limit := pick(c, 2000, 2000, 50_000, 1048588)
	setting := c.odd(65, `cleanup.policy=compact|cleanup.policy=compact|cleanup.policy=compact,delete|
		cleanup.policy=|message.timestamp.type=LogAppendTime|message.timestamp.before.max.ms=172800000|
		message.timestamp.after.max.ms=1000|min.insync.replicas=2|segment.bytes=1048576|compression.type=gzip|
		compression.type=zstd|compression.type=lz4|compression.type=snappy|compression.type=uncompressed`)
	t := c.topic(
		"t", 2, "retention.ms=-1", fmt.Sprint("max.message.bytes=", limit), "min.compaction.lag.ms=999999999999999",
		setting,
	)
	for range 30 {
		from := len(c.steps)
		switch c.Intn(12) {
		case 0, 1, 2, 3, 4:
			c.oddProduce(t, limit)
		case 5, 6, 7:
			odd := c.odd(50, misplaced+`|invalid name|offset beyond the end|offset -1|offset -2|newer leader epoch|
				current epoch 0|partition limit 1|partition limit 0|partition limit 300|limit 1|limit 0|limit 300|
				partition twice|no partitions|high minimum|rack|debugging replica`)
			if strings.HasSuffix(odd, "300") && strings.HasPrefix(setting, "compression") {
				// Compressors differ in their sizes.
				odd = ""
			}
			c.fetch(odd, t, pick(c, 0, 0, c.Intn(8)), c.Intn(2))
		case 8, 9:
			c.listOffsets(t, c.Intn(2))
		case 10:
			odd := c.odd(40, misplaced+"|to the end|beyond the end|offset -2")
			c.do(odd, kmsg.DeleteRecords, M{
				"Topics": at(odd, t, 0, M{
					"Offset": when(odd, c.Intn(5), "to the end", -1, "beyond the end", 9999, "offset -2", -2),
				}),
			})
		case 11:
			odd := c.odd(50, misplaced+`|newer leader epoch|future epoch|no epoch|after a commit with epoch 0|
				after a commit with epoch 0`)
			c.do(odd, kmsg.OffsetForLeaderEpoch, M{
				"ReplicaID": -1,
				"Topics": at(odd, t, c.Intn(2), M{
					"CurrentLeaderEpoch": c.epochs(odd),
					"LeaderEpoch": when(odd, c.epoch,
						"future epoch", c.epoch+3,
						"no epoch", -1,
						"after a commit with epoch 0", 0,
					),
				}),
			})
		}
		c.steps[from].detail += " " + setting
	}
}

func (c *client) describeProducers(topic string) {
	odd := c.odd(20, "unknown topic|unknown partition")
	c.do(odd, kmsg.DescribeProducers, M{
		"Topics": M{
			"Topic":      when(odd, topic, "unknown topic", topic+"x"),
			"Partitions": when(odd, L{0, 1}, "unknown partition", 99),
		},
	})
}

func sequenceStory(c *client) {
	t := c.topic("t", 2, c.odd(20, "message.timestamp.type=LogAppendTime"))
	a := c.do("", kmsg.InitProducerID, M{"TransactionTimeoutMillis": pick(c, -1, 0, 60000)})
	p := producer{id: a.num("ProducerID")}
	sent := [][]byte{}
	for range 25 {
		odd := c.odd(50, `gap|repeat of the last|repeat of the fifth last|repeat of the sixth last|overlap|
			new epoch|new epoch without a reset|old epoch|no sequence|first write with sequence 7|
			all records deleted|topic created anew|describe|fetch|new id`)
		q := p
		records := c.records(1 + c.Intn(3))
		back := when(odd, 0,
			"repeat of the last", 1,
			"repeat of the fifth last", 5,
			"repeat of the sixth last", 6,
		).(int)
		switch {
		case back > 0 && back <= len(sent):
			c.produce(odd, t, 0, sent[len(sent)-back], nil)
		case odd == "all records deleted":
			c.do("", kmsg.DeleteRecords, M{"Topics": at("", t, 0, M{"Offset": -1})})
		case odd == "topic created anew":
			c.do("", kmsg.DeleteTopics, M{"TopicNames": t, "max": 5})
			c.topic("t", 2)
		case odd == "describe":
			c.describeProducers(t)
		case odd == "fetch":
			c.fetch("", t, 0, 1)
		case odd == "new id":
			a := c.do("with the old id", kmsg.InitProducerID, M{"ProducerID": p.id, "ProducerEpoch": p.epoch, "min": 3})
			p = producer{id: a.num("ProducerID"), epoch: a.num("ProducerEpoch")}
			sent = nil
		case back == 0:
			q.sequence = when(odd, p.sequence,
				"gap", p.sequence+2,
				"overlap", max(p.sequence-1, 0),
				"new epoch", 0,
				"no sequence", -1,
				"first write with sequence 7", 7,
			).(int)
			q.epoch += int64(when(odd, 0,
				"new epoch", 1,
				"new epoch without a reset", 1,
				"old epoch", -int(min(p.epoch, 1)),
			).(int))
			partition := when(odd, 0, "first write with sequence 7", 1).(int)
			batch := encode(q, c.Intn(4), records, nil)
			if c.produce(odd, t, partition, batch, nil).code() == 0 && partition == 0 {
				p = q
				sent = append(sent, batch)
				p.sequence += len(records)
			}
		}
	}
}

func sessionStory(c *client) {
	t := c.topic("t", 3)
	id := int64(0)
	epoch := 0
	offsets := [3]int64{}
	c.limits[kmsg.Fetch] = pick(c, [2]int16{7, 12}, [2]int16{13, 99})
	for range 20 {
		odd := c.odd(35, "old epoch|unknown session|close|reopen|forget|"+misplaced+`|topic deleted|records deleted|
			small limit`)
		partition := c.Intn(3)
		if c.coin() {
			c.produce("", t, c.Intn(3), encode(anonymous, 0, c.records(2), nil), nil)
		}
		if odd == "topic deleted" {
			c.do("", kmsg.DeleteTopics, M{"TopicNames": t, "max": 5})
		} else if odd == "records deleted" {
			c.do("", kmsg.DeleteRecords, M{"Topics": at("", t, partition, M{"Offset": -1})})
		}
		body := M{
			"SessionID":    when(odd, id, "unknown session", 12345),
			"MaxBytes":     when(odd, 1<<20, "small limit", 1),
			"ReplicaID":    -1,
			"SessionEpoch": when(odd, epoch, "old epoch", epoch+5, "unknown session", 3, "close", -1, "reopen", 0),
		}
		if odd == "forget" {
			body["ForgottenTopics"] = M{"Topic": t, "Partitions": partition}
		} else if c.Intn(3) > 0 {
			body["Topics"] = at(odd, t, partition, M{"FetchOffset": offsets[partition], "PartitionMaxBytes": 1 << 20})
		}
		a := c.do("session "+odd, kmsg.Fetch, body)
		for _, topic := range a.Response.(*kmsg.FetchResponse).Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode == 0 {
					offsets[p.Partition] = p.HighWatermark
				}
			}
		}
		if a.num("ErrorCode") != 0 || a.num("SessionID") == 0 {
			id = 0
			epoch = 0
		} else {
			id = a.num("SessionID")
			epoch = when(odd, epoch+1, "reopen", 1).(int)
		}
	}
}

// stateAfter waits until a transaction is in none of the passing states.
func (c *client) stateAfter(id string, passing ...string) (state string) {
	c.until(func() bool {
		state = c.quiet(kmsg.DescribeTransactions, M{"TransactionalIDs": id}).text("State")
		return !slices.ContainsFunc(passing, func(p string) bool { return strings.HasPrefix(state, p) })
	})
	return state
}

// chooseFlow returns whether the sequence uses the protocol of KIP-890. A client does so in all requests, or in none.
func (c *client) chooseFlow() bool {
	second := c.coin()
	for api, since := range map[kmsg.Key]int16{kmsg.Produce: 12, kmsg.EndTxn: 5, kmsg.TxnOffsetCommit: 5} {
		c.limits[api] = [2]int16{c.limits[api][0], since - 1}
		if second {
			c.limits[api] = [2]int16{since, 99}
		}
	}
	c.limits[kmsg.AddPartitionsToTxn] = [2]int16{0, 3}
	return second
}

// expiryStory lets a transaction time out, or deletes its topic, and then goes on as if nothing had happened.
func expiryStory(c *client) {
	t := c.topic("t", 1)
	id := c.name + "x"
	second := c.chooseFlow()
	odd := pick(c, "timeout", "timeout", "deletion")
	a := c.do("", kmsg.InitProducerID, M{
		"TransactionalID":          id,
		"TransactionTimeoutMillis": when(odd, 600000, "timeout", 2500),
	})
	p := producer{a.num("ProducerID"), a.num("ProducerEpoch"), 0, 16}
	c.handed = []int64{p.epoch}
	with := func(more M) M {
		maps.Copy(more, M{"TransactionalID": id, "ProducerID": p.id, "ProducerEpoch": p.epoch})
		return more
	}
	add := with(M{"Topics": M{"Topic": t, "Partitions": 0}})
	if !second {
		c.do("", kmsg.AddPartitionsToTxn, add)
	}
	c.produce("", t, 0, encode(p, 0, c.records(1), nil), id)
	p.sequence++
	if odd == "timeout" {
		c.note("StateAfter", c.stateAfter(id, "Ongoing", "Prepare"))
	} else {
		c.do("", kmsg.DeleteTopics, M{"TopicNames": t, "max": 5})
	}
	label := "after the " + odd + map[bool]string{false: ", old flow", true: ", new flow"}[second]
	for _, action := range c.Perm(5) {
		switch action {
		case 0:
			c.produce(label, t, 0, encode(p, 0, c.records(1), nil), id)
		case 1, 2:
			c.do(label, kmsg.EndTxn, with(M{"Commit": action == 1, "detail": fmt.Sprint("commit ", action == 1)}))
		case 3:
			c.do(label, kmsg.InitProducerID, with(M{"TransactionTimeoutMillis": 600000, "min": 3}))
		case 4:
			if !second {
				c.do(label, kmsg.AddPartitionsToTxn, add)
			}
		}
		c.note("StateAfter", c.stateAfter(id, "Prepare"))
	}
}

// pipelineStory sends requests without waiting for the responses. Kafka serves those of one connection one after
// the other.
func pipelineStory(c *client) {
	t := c.topic("t", 1)
	group := c.name + "g"
	link := c.link("pipeline")
	for range 4 {
		var requests []kmsg.Request
		for range 6 {
			topics := M{"Topic": t, "Partitions": 0}
			api := pick(c,
				kmsg.Produce, kmsg.Produce, kmsg.ListOffsets, kmsg.Fetch, kmsg.OffsetCommit, kmsg.OffsetFetch,
			)
			requests = append(requests, c.build(api, map[kmsg.Key]M{
				kmsg.Produce: {
					"Acks":   -1,
					"Topics": at("", t, 0, M{"Records": encode(anonymous, 0, c.records(1), nil)}),
				}, kmsg.ListOffsets: {"ReplicaID": -1, "Topics": at("", t, 0, M{"Timestamp": -1})}, kmsg.Fetch: {
					"ReplicaID": -1,
					"Topics":    at("", t, 0, M{"PartitionMaxBytes": 1 << 20}),
				}, kmsg.OffsetCommit: {
					"Group":  group,
					"Topics": at("", t, 0, M{"Offset": c.Intn(1000)}),
				}, kmsg.OffsetFetch: {
					"Group":  group,
					"Topics": topics,
					"Groups": M{"Group": group, "Topics": topics},
				}}[api], true))
		}
		for _, request := range requests {
			link.write(request)
		}
		for _, request := range requests {
			c.keep("after unanswered requests", request, nil, <-link.read(request))
		}
	}
}

func transactionStory(c *client) {
	t := c.topic("t", 2)
	group := c.name + "g"
	id := c.name + "x"
	second := c.chooseFlow()
	var p, zombie, before producer
	var sequences [2]int
	var committed bool
	flow := map[bool]string{false: "old flow ", true: "new flow "}[second]
	renew := func(a answer) {
		if a.code() == 0 && a.num("ProducerID") >= 0 {
			p = producer{a.num("ProducerID"), a.num("ProducerEpoch"), 0, 16}
			sequences = [2]int{}
			c.handed = append(c.handed, p.epoch)
		}
	}
	// Kafka writes the markers after it has answered.
	ended := func() { c.note("StateAfter", c.stateAfter(id, "Prepare")) }
	renew(c.do("", kmsg.InitProducerID, M{"TransactionalID": id, "TransactionTimeoutMillis": 600000}))
	zombie = p
	before = p
	for range 28 {
		odd := c.odd(15, "fenced producer|fenced producer|wrong producer id|unknown transactional id|future epoch")
		q := when(odd, p, "fenced producer", zombie).(producer)
		partition := c.Intn(2)
		q.id += int64(when(odd, 0, "wrong producer id", 1<<40).(int))
		q.epoch += int64(when(odd, 0, "future epoch", 3).(int))
		name := when(odd, id, "unknown transactional id", id+"-missing")
		with := func(more M) M {
			maps.Copy(more, M{"TransactionalID": name, "ProducerID": q.id, "ProducerEpoch": q.epoch})
			return more
		}
		switch c.Intn(16) {
		case 0, 1, 2, 3:
			if odd == "" {
				odd = c.odd(20, `not added|unknown partition|unknown topic|without the transactional bit|
					without the id`)
			}
			if !second && odd != "not added" && (odd == "" || c.coin()) {
				c.do(flow+odd, kmsg.AddPartitionsToTxn, with(M{
					"Topics": M{
						"Topic":      when(odd, t, "unknown topic", t+"x"),
						"Partitions": when(odd, partition, "unknown partition", L{0, 99}),
					},
				}))
			}
			q.sequence = sequences[partition]
			q.attributes = when(odd, q.attributes, "without the transactional bit", int16(0)).(int16)
			body := M{
				"Acks":          -1,
				"TransactionID": when(odd, name, "without the id", nil),
				"Topics":        at(odd, t, partition, M{"Records": encode(q, 0, c.records(2), nil)}),
			}
			if c.do(flow+odd, kmsg.Produce, body).code() == 0 {
				sequences[partition] += 2
			}
		case 4, 5:
			if odd == "" {
				odd = c.odd(30, `not added|unknown topic|unknown partition|large metadata|unknown member|
					empty group id`)
			}
			g := when(odd, group, "empty group id", "")
			if !second && odd != "not added" {
				c.do(flow+odd, kmsg.AddOffsetsToTxn, with(M{"Group": g}))
			}
			c.do(flow+odd, kmsg.TxnOffsetCommit, with(M{
				"Group":      g,
				"MemberID":   when(odd, "", "unknown member", "m"),
				"Generation": when(odd, -1, "unknown member", 3),
				"Topics": at(odd, t, partition, M{
					"Offset":   c.Intn(50),
					"Metadata": when(odd, pick[any](c, nil, "m"), "large metadata", strings.Repeat("m", 4097)),
				}),
			}))
		case 6, 7, 8:
			commit := c.coin()
			if odd == "" {
				odd = c.odd(20, "repeated|repeated with the other outcome")
				if odd != "" {
					q = before
					commit = committed == (odd == "repeated")
				}
			}
			state := c.quiet(kmsg.DescribeTransactions, M{"TransactionalIDs": id}).text("State")
			a := c.do(flow+odd, kmsg.EndTxn, with(M{
				"Commit": commit,
				"detail": fmt.Sprint("commit ", commit, " in ", state),
			}))
			if a.code() == 0 && odd == "" {
				before = p
				committed = commit
				renew(a)
			}
			ended()
		case 9:
			if odd == "" {
				odd = c.odd(60, "own epoch|own epoch|timeout 0|timeout too long|empty id")
			}
			body := M{
				"TransactionalID":          when(odd, name, "empty id", ""),
				"TransactionTimeoutMillis": when(odd, 600000, "timeout 0", 0, "timeout too long", 900001),
			}
			if slices.Contains([]string{"own epoch", "fenced producer", "wrong producer id", "future epoch"}, odd) {
				body = with(M{"TransactionTimeoutMillis": 600000, "min": 3})
			}
			if a := c.do(flow+odd, kmsg.InitProducerID, body); a.code() == 0 && name == id {
				zombie = p
				renew(a)
			}
			ended()
		case 10:
			c.do("", kmsg.DescribeTransactions, M{"TransactionalIDs": pick(c, L{id}, L{id}, L{id, id + "?"}, L{""})})
		case 11:
			filter := c.odd(60, "state|unknown state|producer|duration|pattern|invalid pattern")
			c.do(filter, kmsg.ListTransactions, M{
				"own": true,
				"StateFilters": when(filter, nil,
					"state", pick(c, "Ongoing", "Empty", "CompleteCommit"),
					"unknown state", "ongoing",
				),
				"ProducerIDFilters":    when(filter, nil, "producer", p.id),
				"DurationFilterMillis": when(filter, -1, "duration", pick(c, 3_600_000, 1<<50)),
				"TransactionalIDPattern": when(filter, nil,
					"pattern", pick(c, c.name, c.name+".*", ""),
					"invalid pattern", "(",
				),
			})
		case 12:
			c.fetch("", t, pick(c, 0, 0, c.Intn(6)), min(c.Intn(4), 1))
		case 13:
			c.listOffsets(t, c.Intn(2))
		case 14:
			c.fetchOffsets(group, t, nil)
		case 15:
			if c.coin() {
				c.describeProducers(t)
			} else {
				c.produce("", t, partition, encode(anonymous, 0, c.records(1), nil), nil)
			}
		}
	}
	c.quiet(kmsg.InitProducerID, M{"TransactionalID": id, "TransactionTimeoutMillis": 600000})
}

// One sequence on one broker: builds requests from nested maps, sends them, and keeps each response as path -> value.
package main

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math/rand"
	"net"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type M = map[string]any
type L = []any

const absent = "(absent)"

var (
	start  = time.Now().UnixMilli()
	past   = start - 3_600_000 // the time of ordinary records
	common = map[kmsg.Key][2]int16{}
	names  atomic.Int64
	uuid   = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|^[\w-]{22}$`)
)

type broker struct {
	address  string
	versions map[kmsg.Key][2]int16
}

func connect(address string) *broker {
	b := &broker{address, map[kmsg.Key][2]int16{}}
	link := &link{address: address}
	a := <-link.send(kmsg.NewPtrApiVersionsRequest())
	if a.failure != "" {
		check(errors.New(address + ": " + a.failure))
	}
	for _, api := range a.Response.(*kmsg.ApiVersionsResponse).ApiKeys {
		b.versions[kmsg.Key(api.ApiKey)] = [2]int16{api.MinVersion, api.MaxVersion}
	}
	return b
}

type link struct {
	address, client string
	conn            net.Conn
}

type answer struct {
	kmsg.Response
	failure string
}

func (l *link) send(request kmsg.Request) chan answer {
	l.write(request)
	if produce, is := request.(*kmsg.ProduceRequest); is && produce.Acks == 0 {
		// The next request shows whether the connection lives.
		return l.send(kmsg.NewPtrApiVersionsRequest())
	}
	return l.read(request)
}

func (l *link) write(request kmsg.Request) {
	if l.conn == nil {
		conn, err := net.Dial("tcp", l.address)
		check(err)
		l.conn = conn
	}
	l.conn.SetDeadline(time.Now().Add(40 * time.Second))
	l.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID(l.client)).AppendRequest(nil, request, 7))
}

func (l *link) read(request kmsg.Request) chan answer {
	conn := l.conn
	done := make(chan answer, 1)
	if conn == nil {
		done <- answer{request.ResponseKind(), "disconnect"}
		return done
	}
	go func() {
		response := request.ResponseKind()
		size := int32(0)
		failure := ""
		err := binary.Read(conn, binary.BigEndian, &size)
		body := make([]byte, size)
		if err == nil {
			_, err = io.ReadFull(conn, body)
		}
		header := 4
		if response.IsFlexible() && request.Key() != int16(kmsg.ApiVersions) {
			header++
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			failure = "no response"
		} else if err != nil {
			failure = "disconnect"
		} else if request.ResponseKind().ReadFrom(body[header:len(body)-1]) == nil ||
			response.ReadFrom(body[header:]) != nil {
			failure = "unreadable response"
		}
		if failure != "" {
			conn.Close()
			l.conn = nil
		}
		done <- answer{response, failure}
	}()
	return done
}

// all returns the fields of this name, at any depth.
func (a answer) all(name string) (found []reflect.Value) {
	var walk func(reflect.Value)
	walk = func(v reflect.Value) {
		switch v = reflect.Indirect(v); v.Kind() {
		case reflect.Struct:
			for i := range v.NumField() {
				if v.Type().Field(i).Name == name {
					found = append(found, reflect.Indirect(v.Field(i)))
				} else if v.Type().Field(i).IsExported() {
					walk(v.Field(i))
				}
			}
		case reflect.Slice:
			for i := 0; v.Type().Elem().Kind() == reflect.Struct && i < v.Len(); i++ {
				walk(v.Index(i))
			}
		}
	}
	walk(reflect.ValueOf(a.Response))
	return found
}

func (a answer) num(name string) int64 {
	for _, v := range a.all(name) {
		return v.Int()
	}
	return -1
}

func (a answer) text(name string) string {
	for _, v := range a.all(name) {
		if v.IsValid() {
			return v.String()
		}
	}
	return ""
}

func (a answer) code() int64 {
	for _, v := range a.all("ErrorCode") {
		if v.Int() != 0 {
			return v.Int()
		}
	}
	return -int64(len(a.failure))
}

type step struct {
	api                    kmsg.Key
	version                int16
	label, detail, request string
	fields                 map[string]string
}

func (s step) get(path string) string {
	if v, has := s.fields[path]; has {
		return v
	}
	return absent
}

func (s step) result() string { return s.resultAt("") }

func (s step) resultAt(prefix string) string {
	for _, path := range slices.Sorted(maps.Keys(s.fields)) {
		if strings.HasPrefix(path, prefix) && isError(path) && s.fields[path] != "OK" {
			return s.fields[path]
		}
	}
	return "OK"
}

func (s step) String() (text string) {
	for _, path := range slices.Sorted(maps.Keys(s.fields)) {
		if v := s.fields[path]; v != "null" && v != `""` && v != "present" && v != "[]" {
			text += path[len(parent(path)):] + "=" + v + " "
		}
	}
	return text
}

type client struct {
	*rand.Rand
	*broker
	name           string // the prefix of all names in this sequence
	number, worker int
	links          map[string]*link
	steps          []step
	limits         map[kmsg.Key][2]int16
	topicIDs       map[string][16]byte
	producers      []int64
	handed         []int64 // the epochs that a transactional producer has got
	epoch          int32   // the leader epoch of new partitions
	newest         bool    // whether the sequence uses the newest versions, or random ones
	independent    bool    // whether steps do not depend on earlier ones
}

func newClient(b *broker, r *rand.Rand, name string, number, worker int) *client {
	return &client{
		Rand:     r,
		broker:   b,
		name:     name,
		number:   number,
		worker:   worker,
		links:    map[string]*link{},
		limits:   map[kmsg.Key][2]int16{kmsg.Produce: {3, 99}},
		topicIDs: map[string][16]byte{},
		newest:   r.Intn(3) == 0,
	}
}

func (c *client) run(story func(*client)) {
	story(c)
	c.quiet(kmsg.DeleteTopics, M{"TopicNames": slices.Collect(maps.Keys(c.topicIDs)), "max": 5})
	for _, l := range c.links {
		if conn := l.conn; conn != nil {
			conn.Close()
		}
	}
}

func (c *client) link(name string) *link {
	if c.links[name] == nil {
		c.links[name] = &link{address: c.address, client: name}
	}
	return c.links[name]
}

// fill sets a request's fields. A single value stands for a list of one, and a topic's name also sets its id.
func (c *client) fill(v reflect.Value, with any) {
	from := reflect.ValueOf(with)
	switch {
	case with == nil:
		v.SetZero()
	case from.Type() == v.Type():
		v.Set(from)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		c.fill(v.Elem(), with)
	case v.Kind() == reflect.Slice && from.Kind() != reflect.Slice:
		c.fill(v, L{with})
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			c.fill(v.Index(i), from.Index(i).Interface())
		}
	case v.Kind() == reflect.Struct:
		v.Addr().Interface().(interface{ Default() }).Default()
		for name, field := range with.(M) {
			if name[0] < 'a' {
				if !v.FieldByName(name).IsValid() {
					panic(v.Type().Name() + " has no " + name)
				}
				c.fill(v.FieldByName(name), field)
			}
		}
		for _, name := range []string{"Topic", "id of"} {
			topic, is := with.(M)[name].(string)
			if is && v.FieldByName("TopicID").IsValid() && with.(M)["TopicID"] == nil {
				id, known := c.topicIDs[topic]
				if !known {
					id = [16]byte{9, 9, 9}
				}
				c.fill(v.FieldByName("TopicID"), id)
			}
		}
	default:
		v.Set(from.Convert(v.Type()))
	}
}

// build makes a request. The keys "min" and "max" of the body bound its version.
func (c *client) build(api kmsg.Key, body M, draw bool) kmsg.Request {
	low := common[api][0]
	high := common[api][1]
	if limit, has := c.limits[api]; has {
		low = max(low, limit[0])
		high = min(high, limit[1])
	}
	if v, has := body["max"].(int); has {
		high = min(high, int16(v))
	}
	if v, has := body["min"].(int); has {
		low = max(low, int16(v))
	}
	if draw && !c.newest && low < high {
		high = low + int16(c.Intn(int(high-low+1)))
	}
	request := api.Request()
	c.fill(reflect.ValueOf(request).Elem(), body)
	request.SetVersion(high)
	return request
}

// call sends a request, and repeats it as clients do after an error that passes.
func (c *client) call(request kmsg.Request, body M) (a answer) {
	on, _ := body["on"].(string)
	for range 60 {
		a = <-c.link("twin" + on).send(request)
		if !slices.Contains([]int64{14, 15, 16, 19, 51}, a.code()) {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	return a
}

// quiet sends a request that is not compared.
func (c *client) quiet(api kmsg.Key, body M) answer { return c.call(c.build(api, body, false), body) }

var changesMetadata = regexp.MustCompile(`^(Create|DeleteTopics|DeleteACLs|Alter[CUP]|Incremental)`)

// do sends a request, and keeps its response for the comparison. The label names what is unusual about the request.
func (c *client) do(label string, api kmsg.Key, body M) answer {
	request := c.build(api, body, true)
	a := c.call(request, body)
	c.keep(label, request, body, a)
	if changesMetadata.MatchString(api.Name()) && body["ValidateOnly"] != true && (a.code() == 0 || !c.independent) {
		c.settle()
	}
	return a
}

func (c *client) keep(label string, request kmsg.Request, body M, a answer) {
	s := step{api: kmsg.Key(request.Key()), version: request.GetVersion(), label: label, fields: map[string]string{}}
	s.detail, _ = body["detail"].(string)
	if *verbose {
		text, _ := json.Marshal(body)
		s.request = strings.ReplaceAll(string(text), c.name, "")
	}
	if a.failure != "" {
		s.fields["Answer"] = a.failure
	} else if a.Key() == request.Key() {
		c.flatten(s, "", "", reflect.ValueOf(a.Response), body["own"] == true)
	}
	c.steps = append(c.steps, s)
}

// note adds an observation to the last step.
func (c *client) note(name string, value any) {
	c.steps[len(c.steps)-1].fields[name] = fmt.Sprint(value)
}

func (c *client) until(test func() bool) {
	for end := time.Now().Add(15 * time.Second); !test() && time.Now().Before(end); {
		time.Sleep(5 * time.Millisecond)
	}
}

// settle waits until the broker has applied all earlier changes of the metadata: Kafka answers before that.
func (c *client) settle() {
	entity := fmt.Sprint("tick", c.worker, "-", start)
	for range 2 {
		tick := float64(1e9 + names.Add(1))
		c.quiet(kmsg.AlterClientQuotas, M{
			"Entries": M{
				"Entity": M{"Type": "client-id", "Name": entity},
				"Ops":    M{"Key": "producer_byte_rate", "Value": tick},
			},
		})
		c.until(func() bool {
			values := c.quiet(kmsg.DescribeClientQuotas, M{
				"Components": M{"EntityType": "client-id", "Match": entity},
			}).all("Value")
			return len(values) > 0 && values[0].Float() == tick
		})
	}
}

// learn reads the ids of the sequence's topics. The id of a deleted topic is kept, as a client keeps it.
func (c *client) learn(topics ...string) {
	for _, topic := range topics {
		if a := c.quiet(kmsg.Metadata, M{"Topics": M{"Topic": topic, "TopicID": [16]byte{}}}); a.code() == 0 {
			c.topicIDs[topic] = a.all("TopicID")[0].Interface().([16]byte)
			c.epoch = int32(a.num("LeaderEpoch"))
		}
	}
}

var (
	identity = strings.Fields(`Topic TopicID Partition Group GroupID TransactionalID Name Key Type User MemberID
		NodeID ApiKey Entity ResourceType ResourceName ResourcePatternType Principal Operation PermissionType
		Mechanism RelativeOffset`)
	ignored = regexp.MustCompile(
		`^(Version|Port|ClusterID|Dir|TotalBytes|UsableBytes|Size|Documentation|FinalizedFeaturesEpoch)$`,
	)
)

// flatten writes a response as paths and values, with the ids, epochs and times that must differ made equal.
func (c *client) flatten(s step, path, name string, v reflect.Value, own bool) {
	if ignored.MatchString(name) {
		return
	}
	if v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
	}
	if tags, is := v.Interface().(kmsg.Tags); is {
		tags.Each(func(tag uint32, _ []byte) { s.fields[fmt.Sprintf("%s[%d]", path, tag)] = "present" })
	} else if strings.HasSuffix(name, "Assignment") && (v.Kind() == reflect.Struct || v.Kind() == reflect.Pointer) {
		// Assignors may choose other partitions.
		if s.api != kmsg.ConsumerGroupHeartbeat && s.api != kmsg.ShareGroupHeartbeat {
			count := 0
			for i := range v.Field(0).Len() {
				count += v.Field(0).Index(i).FieldByName("Partitions").Len()
			}
			s.fields[path] = fmt.Sprint(count, " partitions")
		}
	} else if v.Kind() == reflect.Struct {
		for i := range v.NumField() {
			field := v.Type().Field(i).Name
			c.flatten(s, strings.TrimPrefix(path+"."+field, "."), field, v.Field(i), own)
		}
	} else if name == "RecordBatches" || name == "Records" {
		c.flattenBatches(s, path, v.Bytes())
	} else if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct {
		for i := range v.Len() {
			key := c.identify(v.Index(i))
			if own && !strings.Contains(key, "$") {
				continue
			}
			if key == "" {
				key = fmt.Sprint(i)
			}
			for s.fields[path+"["+key+"]"] != "" && (name == "ConfigSynonyms" || name == "AbortedTransactions") {
				// Other repetitions are merged.
				key += " again"
			}
			s.fields[path+"["+key+"]"] = "present"
			c.flatten(s, path+"["+key+"]", "", v.Index(i), false)
		}
	} else {
		s.fields[path] = c.scalar(name, v)
	}
}

func (c *client) identify(v reflect.Value) string {
	var parts []string
	for _, name := range identity {
		field := reflect.Indirect(v.FieldByName(name))
		if name == "Entity" && field.IsValid() {
			for i := range field.Len() {
				parts = append(parts, c.identify(field.Index(i)))
			}
			slices.Sort(parts)
		} else if field.IsValid() && (name != "TopicID" || len(parts) == 0) {
			if text := strings.Trim(c.scalar(name, field), `"`); text != "" {
				parts = append(parts, text)
			}
		}
	}
	if id := v.FieldByName("ProducerID"); len(parts) == 0 && id.IsValid() {
		parts = append(parts, c.scalar("ProducerID", id))
	}
	return strings.NewReplacer("[", "(", "]", ")").Replace(strings.Join(parts, " "))
}

func (c *client) scalar(name string, v reflect.Value) string {
	switch {
	case v.Kind() == reflect.Pointer,
		v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 && v.IsNil():
		return "null"
	case strings.HasSuffix(name, "ErrorCode"):
		return errorName(int16(v.Int()))
	case name == "TopicID":
		for topic, id := range c.topicIDs {
			if id == v.Interface() {
				return "id of " + strings.ReplaceAll(topic, c.name, "$")
			}
		}
		return map[bool]string{true: "no id", false: "an id"}[v.IsZero()]
	case name == "ProducerID" && v.Int() >= 0:
		if !slices.Contains(c.producers, v.Int()) {
			c.producers = append(c.producers, v.Int())
		}
		return fmt.Sprint("producer ", slices.Index(c.producers, v.Int()))
	case name == "ProducerEpoch" && c.handed != nil && v.Int() >= 0:
		older, _ := slices.BinarySearch(c.handed, v.Int())
		return fmt.Sprint("epoch ", older)
	case name == "LeaderEpoch" && v.Int() == int64(c.epoch):
		return "current"
	case name == "CoordinatorEpoch" && v.Int() >= 0:
		return "an epoch"
	case slices.Contains([]string{"SessionID", "MemberEpoch", "Epoch", "GroupEpoch", "AssignmentEpoch"}, name) &&
		v.Int() > 0:
		return "positive"
	case strings.Contains(name, "Time") && v.CanInt() && v.Int() >= start-1000 && v.Int() <= time.Now().UnixMilli():
		return "now"
	case v.Kind() == reflect.String && (name == "MemberID" || name == "LeaderID"):
		return fmt.Sprintf("%q", uuid.ReplaceAllString(strings.ReplaceAll(v.String(), c.name, "$"), "UUID"))
	case v.Kind() == reflect.String:
		return fmt.Sprintf("%q", strings.ReplaceAll(v.String(), c.name, "$"))
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return fmt.Sprintf("%q", bytes.ReplaceAll(v.Bytes(), []byte(c.name), []byte("$")))
	case v.Kind() == reflect.Slice:
		var parts []string
		for i := range v.Len() {
			parts = append(parts, c.scalar("", v.Index(i)))
		}
		slices.Sort(parts)
		return fmt.Sprint(parts)
	}
	return fmt.Sprint(v.Interface())
}

// flattenBatches leaves out a cut last batch, as every client does.
func (c *client) flattenBatches(s step, path string, data []byte) {
	if data == nil {
		s.fields[path+"AreNull"] = "true"
	}
	digest := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return fmt.Sprintf("%d:%x", len(b), crc32.ChecksumIEEE(b)&0xfff)
	}
	for b := (kmsg.RecordBatch{}); b.ReadFrom(data) == nil; data = data[12+b.Length:] {
		at := fmt.Sprintf("%s[%d]", path, b.FirstOffset)
		delete(s.fields, at+".Records")
		s.fields[at] = "present"
		s.fields[at+".Intact"] = fmt.Sprint(uint32(b.CRC) == crc32.Checksum(data[21:12+b.Length], castagnoli))
		for name, v := range (M{
			"Attributes":      b.Attributes,
			"LastOffsetDelta": b.LastOffsetDelta,
			"LeaderEpoch":     b.PartitionLeaderEpoch,
			"MaxTimestamp":    b.MaxTimestamp,
			"ProducerID":      b.ProducerID,
			"ProducerEpoch":   b.ProducerEpoch,
			"FirstSequence":   b.FirstSequence,
		}) {
			s.fields[at+"."+name] = c.scalar(name, reflect.ValueOf(v))
		}
		raw, _ := kgo.DefaultDecompressor().Decompress(b.Records, kgo.CompressionCodecType(b.Attributes&7))
		for r := (kmsg.Record{}); len(raw) > 0 && r.ReadFrom(raw) == nil; r = (kmsg.Record{}) {
			size, n := binary.Varint(raw)
			raw = raw[n+int(size):]
			when := b.FirstTimestamp + r.TimestampDelta64
			if b.Attributes&8 != 0 {
				when = b.MaxTimestamp
			}
			text := fmt.Sprint(r.OffsetDelta, " ", c.scalar("Time", reflect.ValueOf(when)), " ", digest(r.Key))
			if b.Attributes&32 == 0 {
				text += " " + digest(r.Value)
				for _, header := range r.Headers {
					text += " " + header.Key + "=" + digest(header.Value)
				}
			}
			s.fields[at+".Records"] += text + "; "
		}
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type producer struct {
	id, epoch  int64
	sequence   int
	attributes int16
}

var anonymous = producer{-1, -1, -1, 0}

// encode makes a batch. The timestamps of the records are absolute.
func encode(p producer, codec int, records []kmsg.Record, change func(*kmsg.RecordBatch)) []byte {
	b := kmsg.RecordBatch{
		Magic:                2,
		PartitionLeaderEpoch: -1,
		Attributes:           p.attributes | int16(codec),
		MaxTimestamp:         -1,
		ProducerID:           p.id,
		ProducerEpoch:        int16(p.epoch),
		FirstSequence:        int32(p.sequence),
		NumRecords:           int32(len(records)),
		LastOffsetDelta:      int32(len(records) - 1),
	}
	for i, r := range records {
		if i == 0 {
			b.FirstTimestamp = r.TimestampDelta64
		}
		b.MaxTimestamp = max(b.MaxTimestamp, r.TimestampDelta64)
		r.TimestampDelta64 = r.TimestampDelta64 - b.FirstTimestamp
		r.OffsetDelta = int32(i)
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	if codec > 0 {
		compressor, _ := kgo.DefaultCompressor([]kgo.CompressionCodec{
			kgo.GzipCompression(),
			kgo.SnappyCompression(),
			kgo.Lz4Compression(),
			kgo.ZstdCompression(),
		}[codec-1])
		b.Records, _ = compressor.Compress(new(bytes.Buffer), b.Records)
	}
	if change != nil {
		change(&b)
	}
	b.Length = int32(49 + len(b.Records))
	b.CRC += int32(crc32.Checksum(b.AppendTo(nil)[21:], castagnoli))
	return b.AppendTo(nil)
}

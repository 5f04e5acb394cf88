// Stories about groups: offsets, the classic protocol, KIP-848 and share groups.
package main

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func (c *client) commit(label, group, topic string, member M) {
	odd := ""
	if label == "" {
		odd = c.odd(35, misplaced+`|metadata at the limit|large metadata|offset -1|offset -1001|no topics|
			partition twice|empty group id|retention`)
	}
	topics := at(odd, topic, c.Intn(2), M{
		"Offset":      when(odd, c.Intn(100), "offset -1", -1, "offset -1001", -1001),
		"LeaderEpoch": pick(c, -1, c.epoch),
		"Metadata": when(odd, pick[any](c, nil, "", "é"),
			"metadata at the limit", strings.Repeat("é", 4096),
			"large metadata", strings.Repeat("m", 4097),
		),
	})
	body := M{
		"Group":               when(odd, group, "empty group id", ""),
		"Topics":              when(odd, topics, "no topics", L{}, "partition twice", L{topics, topics}),
		"RetentionTimeMillis": when(odd, -1, "retention", 86400000),
	}
	maps.Copy(body, member)
	c.do(label+odd, kmsg.OffsetCommit, body)
}

func (c *client) fetchOffsets(group, topic string, member M) {
	odd := c.odd(50, "all topics|all topics|no topics|unknown topic|unknown partition|unknown group|group twice")
	group = when(odd, group, "unknown group", group+"?").(string)
	topics := when(odd,
		M{
			"Topic":      when(odd, topic, "unknown topic", topic+"?"),
			"Partitions": when(odd, L{0, 1}, "unknown partition", 99),
		},
		"all topics", nil,
		"no topics", L{},
	)
	one := M{"Group": group, "Topics": topics}
	maps.Copy(one, member)
	c.do(odd, kmsg.OffsetFetch, M{
		"Group":         group,
		"Topics":        topics,
		"Groups":        when(odd, one, "group twice", L{one, one}),
		"RequireStable": c.coin(),
		"min":           when(odd, 1, "all topics", 2),
	})
}

// administer is what a tool does with a group of any type.
func (c *client) administer(group, topic, kind string) {
	odd := c.odd(15, "unknown group|empty group id|group twice")
	groups := when(odd, group, "unknown group", group+"?", "empty group id", " ", "group twice", L{group, group})
	label := when(odd, odd, "", kind).(string)
	switch c.Intn(9) {
	case 0, 1:
		c.do(label, kmsg.DescribeGroups, M{
			"Groups":                      groups,
			"IncludeAuthorizedOperations": c.coin(),
			"min":                         when(kind, 0, "consumer group", 6, "share group", 6),
		})
	case 2, 3:
		if kind == "share group" || c.Intn(5) == 0 {
			c.do(label, kmsg.ShareGroupDescribe, M{"GroupIDs": groups, "IncludeAuthorizedOperations": c.coin()})
		} else {
			c.do(label, kmsg.ConsumerGroupDescribe, M{"Groups": groups, "IncludeAuthorizedOperations": c.coin()})
		}
	case 4, 5:
		states := pick[any](c, nil, nil, "Stable", "stable", "EMPTY", L{"Empty", "PreparingRebalance"}, "Nonsense")
		types := pick[any](c, nil, nil, "classic", "Consumer", "share", "nonsense")
		c.do(kind, kmsg.ListGroups, M{
			"own":          true,
			"StatesFilter": states,
			"TypesFilter":  types,
			"detail":       fmt.Sprint(states, " ", types),
		})
	case 6:
		c.do(label, kmsg.DeleteGroups, M{"Groups": groups})
	case 7:
		odd = c.odd(30, misplaced+"|unknown group")
		c.do(kind+" "+odd, kmsg.OffsetDelete, M{
			"Group":  when(odd, group, "unknown group", group+"?"),
			"Topics": at(odd, topic, c.Intn(2), M{}),
		})
	case 8:
		c.commit("by a tool, to a "+kind, group, topic, nil)
	}
}

func offsetStory(c *client) {
	t := c.topic("t", 2)
	group := c.name + pick(c, "g", "g", " a/b:é", strings.Repeat("g", 300))
	for range 25 {
		switch c.Intn(10) {
		case 0, 1, 2:
			c.commit("", group, t, nil)
		case 3:
			odd := c.odd(100, "unknown member|generation 0|member without a generation")
			c.commit(odd, group, t, M{
				"MemberID":   when(odd, "m", "generation 0", ""),
				"Generation": when(odd, 0, "member without a generation", -1),
			})
		case 4, 5, 6:
			c.fetchOffsets(group, t, nil)
		case 7, 8:
			c.administer(group, t, "group without members")
		case 9:
			if c.Intn(3) == 0 {
				c.do("", kmsg.DeleteTopics, M{"TopicNames": t, "max": 5})
				c.topic("t", 2)
			}
		}
	}
}

type member struct {
	name, id          string
	instance          any
	generation        int64
	members           []string
	owned             L
	waiting           chan answer
	request           kmsg.Request
	label             string
	session           int
	acquired, fetched []int64
}

func subscription(topics ...string) []byte {
	return (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)
}

// collect takes the responses to joins and syncs. A request counts as waiting only while its group is in the
// state that holds it.
func (c *client) collect(group string, members []*member) {
	for _, m := range members {
		since := time.Now()
		a := answer{failure: "waits"}
		for m.waiting != nil {
			select {
			case a = <-m.waiting:
				m.waiting = nil
			case <-time.After(100 * time.Millisecond):
				holds := map[int16]string{11: "PreparingRebalance", 14: "CompletingRebalance"}[m.request.Key()]
				if c.quiet(kmsg.DescribeGroups, M{"Groups": group}).text("State") != holds {
					since = time.Now()
				}
				if time.Since(since) < 300*time.Millisecond {
					continue
				}
			}
			c.keep(m.label, m.request, nil, a)
			if join, is := a.Response.(*kmsg.JoinGroupResponse); is && (join.ErrorCode == 0 || join.ErrorCode == 79) {
				m.id = join.MemberID
				m.generation = int64(join.Generation)
				m.members = nil
				for _, other := range join.Members {
					m.members = append(m.members, other.MemberID)
				}
			} else if is && join.ErrorCode == 25 {
				m.id = ""
			}
			break
		}
	}
}

func classicStory(c *client) {
	t := c.topic("t", 2)
	group := c.name + "g"
	members := []*member{{name: "a"}, {name: "b"}}
	kind := pick(c, "consumer", "consumer", "consumer", "connect")
	if c.Intn(3) == 0 {
		members[0].instance = "ia"
		members[1].instance = pick[any](c, nil, "ib")
		maps.Copy(c.limits, map[kmsg.Key][2]int16{
			kmsg.JoinGroup:    {5, 99},
			kmsg.SyncGroup:    {3, 99},
			kmsg.Heartbeat:    {3, 99},
			kmsg.LeaveGroup:   {3, 99},
			kmsg.OffsetCommit: {7, 99},
		})
	}
	begin := func(m *member, label string, api kmsg.Key, body M) {
		if m.waiting == nil {
			m.request = c.build(api, body, true)
			m.label = label
			m.waiting = c.link(m.name).send(m.request)
			c.collect(group, members)
		}
	}
	join := func(m *member, odd string) {
		protocols := L{
			M{
				"Name": "range",
				"Metadata": when(odd, subscription(t),
					"new subscription", subscription(t+"2"),
					"empty metadata", []byte{},
				),
			},
		}
		for range 2 {
			begin(m, odd, kmsg.JoinGroup, M{
				"Group":                  when(odd, group, "empty group id", ""),
				"MemberID":               when(odd, m.id, "unknown member", "nobody", "restart", ""),
				"InstanceID":             m.instance,
				"ProtocolType":           when(odd, kind, "other type", "other", "empty type", ""),
				"RebalanceTimeoutMillis": 300000,
				"SessionTimeoutMillis":   when(odd, 300000, "short session", 499, "long session", 1800001),
				"Protocols": when(odd, protocols,
					"no protocols", L{},
					"other protocol", M{"Name": "sticky", "Metadata": subscription(t)},
					"two protocols", append(protocols, M{"Name": "sticky", "Metadata": subscription(t)}),
				),
			})
			if c.steps[len(c.steps)-1].result() != "MEMBER_ID_REQUIRED" {
				break
			}
		}
	}
	identity := func(m *member, odd string) M {
		return M{
			"Group":      when(odd, group, "unknown group", group+"?"),
			"MemberID":   when(odd, m.id, "unknown member", "nobody"),
			"InstanceID": when(odd, m.instance, "other instance", "ic"),
			"Generation": m.generation + int64(when(odd, 0, "old generation", -1, "future generation", 1).(int)),
		}
	}
	const wrong = "unknown group|unknown member|old generation|future generation|other instance"
	sync := func(m *member, odd string) {
		body := identity(m, odd)
		shares := L{}
		for _, id := range m.members {
			shares = append(shares, M{
				"MemberID":         id,
				"MemberAssignment": (&kmsg.ConsumerMemberAssignment{UserData: []byte("plan")}).AppendTo(nil),
			})
		}
		maps.Copy(body, M{
			"GroupAssignment": when(odd, shares, "no assignments", L{}),
			"ProtocolType":    kind,
			"Protocol":        when(odd, "range", "other protocol", "sticky"),
		})
		begin(m, odd, kmsg.SyncGroup, body)
	}
	join(members[0], "")
	for range 22 {
		switch m := pick(c, members...); c.Intn(12) {
		case 0, 1, 2:
			odd := c.odd(40, `restart|empty group id|unknown member|other type|empty type|short session|
				long session|no protocols|other protocol|two protocols|new subscription|empty metadata`)
			if odd == "restart" && m.instance == nil {
				// With a third member, Kafka's choice of a leader would be arbitrary.
				odd = ""
			}
			join(m, odd)
		case 3, 4:
			sync(m, c.odd(30, wrong+"|no assignments|other protocol"))
		case 5:
			for _, m := range members {
				join(m, "")
			}
			for _, m := range members {
				sync(m, "")
			}
		case 6:
			odd := c.odd(40, wrong)
			c.do(odd, kmsg.Heartbeat, identity(m, odd))
		case 7:
			odd := c.odd(40, wrong)
			c.commit(odd, group, t, identity(m, odd))
		case 8:
			odd := c.odd(50, "unknown group|unknown member|by instance|no members")
			one := M{
				"MemberID":   when(odd, m.id, "unknown member", "nobody", "by instance", ""),
				"InstanceID": m.instance,
			}
			c.do(odd, kmsg.LeaveGroup, M{
				"Group":    when(odd, group, "unknown group", group+"?"),
				"MemberID": one["MemberID"],
				"Members":  when(odd, one, "no members", L{}),
			})
			c.collect(group, members)
		case 9:
			c.fetchOffsets(group, t, nil)
		case 10, 11:
			c.administer(group, t, "classic group")
		}
	}
}

func (c *client) joinAndSync(label, group, topic string, m *member, session, rebalance int) {
	var a answer
	for again := true; again; again = a.code() == 79 {
		a = c.do(label, kmsg.JoinGroup, M{
			"on":                     m.name,
			"Group":                  group,
			"MemberID":               m.id,
			"SessionTimeoutMillis":   session,
			"RebalanceTimeoutMillis": rebalance,
			"ProtocolType":           "consumer",
			"Protocols":              M{"Name": "range", "Metadata": subscription(topic)},
			"min":                    1,
		})
		m.id = a.text("MemberID")
		m.generation = a.num("Generation")
	}
	plan := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0, 1}}},
	}
	a = c.do(label, kmsg.SyncGroup, M{
		"on":              m.name,
		"Group":           group,
		"MemberID":        m.id,
		"Generation":      m.generation,
		"ProtocolType":    "consumer",
		"Protocol":        "range",
		"GroupAssignment": M{"MemberID": m.id, "MemberAssignment": plan.AppendTo(nil)},
	})
	if sync := a.Response.(*kmsg.SyncGroupResponse); plan.ReadFrom(sync.MemberAssignment) == nil {
		c.note("MemberAssignment", fmt.Sprint(len(plan.Topics), " topics"))
	}
}

// silenceStory lets a member of a classic group miss its session timeout, or its rebalance timeout.
func silenceStory(c *client) {
	t := c.topic("t", 2)
	group := c.name + "g"
	a := &member{name: "a"}
	b := &member{name: "b"}
	odd := pick(c, "session", "rebalance")
	c.joinAndSync("", group, t, a, when(odd, 300000, "session", 2500).(int), 2500)
	if odd == "session" {
		c.until(func() bool { return c.quiet(kmsg.DescribeGroups, M{"Groups": group}).text("State") == "Empty" })
	}
	label := "after the " + odd + " timeout"
	if odd == "rebalance" || c.coin() {
		c.joinAndSync(label, group, t, b, 300000, 2500)
	}
	c.do(label, kmsg.Heartbeat, M{"Group": group, "MemberID": a.id, "Generation": a.generation})
	c.commit(label, group, t, M{"MemberID": a.id, "Generation": a.generation})
	c.do(label, kmsg.DescribeGroups, M{"Groups": group})
}

// mixedStory converts a group to the new protocol and back, as a rolling upgrade of its clients does.
func mixedStory(c *client) {
	t := c.topic("t", 2)
	group := c.name + "g"
	old := &member{name: "a"}
	young := &member{id: "m-b", owned: L{}}
	beat := func(epoch int64) {
		c.heard(
			young,
			c.do("mixed", kmsg.ConsumerGroupHeartbeat, M{
				"Group":                  group,
				"MemberID":               young.id,
				"MemberEpoch":            epoch,
				"RebalanceTimeoutMillis": 300000,
				"SubscribedTopicNames":   t,
				"Topics":                 young.owned,
			}),
		)
		c.note("Owns", young.owns())
	}
	if c.coin() {
		beat(0)
	}
	c.joinAndSync("mixed", group, t, old, 300000, 300000)
	for range 14 {
		switch c.Intn(8) {
		case 0, 1, 2:
			beat(young.generation)
		case 3:
			if c.do("mixed", kmsg.Heartbeat, M{
				"Group":      group,
				"MemberID":   old.id,
				"Generation": old.generation,
			}).code() == 27 {
				c.joinAndSync("mixed", group, t, old, 300000, 300000)
			}
		case 4:
			c.commit("mixed", group, t, M{"MemberID": old.id, "Generation": old.generation})
		case 5:
			beat(-1)
		case 6, 7:
			c.administer(group, t, "consumer group")
		}
	}
	for _, s := range c.steps {
		// The generations of a converted group are its epochs, and its member ids have another form.
		delete(s.fields, "Generation")
		for path, value := range maps.Clone(s.fields) {
			delete(s.fields, path)
			s.fields[strings.ReplaceAll(path, "twina-", "")] = strings.ReplaceAll(value, "twina-", "")
		}
	}
}

// heard takes a heartbeat's epoch and assignment. Only the number of partitions is compared.
func (c *client) heard(m *member, a answer) {
	if a.code() == 0 {
		m.generation = a.num("MemberEpoch")
		if assignment := a.all("Assignment")[0]; assignment.IsValid() {
			m.owned = L{}
			for i := range assignment.Field(0).Len() {
				topic := assignment.Field(0).Index(i)
				m.owned = append(m.owned, M{
					"TopicID":    topic.Field(0).Interface(),
					"Partitions": topic.Field(1).Interface(),
				})
			}
		}
	} else if a.code() == 25 || a.code() == 110 {
		m.generation = 0
	}
	if m.generation <= 0 {
		m.generation = 0
		m.owned = L{}
	}
}

func (m *member) owns() (count int) {
	for _, topic := range m.owned {
		count += reflect.ValueOf(topic.(M)["Partitions"]).Len()
	}
	return count
}

func consumerStory(c *client) {
	t := c.topic("t", 6)
	group := c.name + "g"
	assignor := pick[any](c, nil, nil, "range", "uniform")
	members := []*member{{id: "m-a", owned: L{}}, {id: "m-b", owned: L{}}}
	if c.Intn(3) == 0 {
		members[0].instance = "ia"
	}
	c.limits[kmsg.OffsetCommit] = [2]int16{9, 99}
	beat := func(m *member, odd string) {
		body := M{
			"Group":    when(odd, group, "empty group id", "", "unknown group", group+"?"),
			"MemberID": when(odd, m.id, "unknown member", "nobody", "same instance", "m-c", "no member id", ""),
			"MemberEpoch": when(odd, m.generation,
				"leave", -1,
				"static leave", -2,
				"epoch -3", -3,
				"future epoch", m.generation+9,
				"rejoin", 0,
				"same instance", 0,
			),
			"InstanceID": when(odd, m.instance, "empty instance", ""),
			"RackID":     when(odd, nil, "empty rack", "", "rack", "r1"),
			"Topics":     when(odd, m.owned, "no acknowledgement", nil, "rejoin", L{}, "same instance", L{}),
			"min":        when(odd, 0, "pattern", 1, "invalid pattern", 1, "no member id", 1),
		}
		if fmt.Sprint(body["MemberEpoch"]) == "0" || c.coin() || odd != "" {
			maps.Copy(body, M{
				"RebalanceTimeoutMillis": when(odd, 300000, "no rebalance timeout", -1),
				"ServerAssignor":         when(odd, assignor, "unknown assignor", "sticky"),
				"SubscribedTopicNames": when(odd, t,
					"no subscription", nil,
					"empty subscription", L{},
					"also an unknown topic", L{t, t + "?"},
					"pattern", L{},
				),
				"SubscribedTopicRegex": when(odd, nil,
					"pattern", c.name+".*",
					"invalid pattern", pick(c, "(", "*", "a(?=b)"),
				),
			})
		}
		a := c.do(odd, kmsg.ConsumerGroupHeartbeat, body)
		if odd == "pattern" && a.code() == 0 { // Kafka resolves patterns in the background, at most every 10 s.
			group += "+"
			for _, m := range members {
				m.generation = 0
				m.owned = L{}
			}
		} else if odd == "same instance" && a.code() == 0 {
			c.quiet(kmsg.ConsumerGroupHeartbeat, M{"Group": group, "MemberID": "m-c", "MemberEpoch": -1})
		} else if body["MemberID"] == m.id && body["Group"] == group {
			c.heard(m, a)
			c.note("Owns", m.owns())
		}
	}
	beat(members[0], "")
	for range 25 {
		switch m := pick(c, members...); c.Intn(10) {
		case 0, 1, 2, 3, 4:
			beat(m, c.odd(40, `leave|leave|static leave|epoch -3|future epoch|rejoin|same instance|empty group id|
				unknown group|unknown member|no member id|empty instance|empty rack|rack|no acknowledgement|
				no rebalance timeout|unknown assignor|no subscription|empty subscription|also an unknown topic|
				pattern|invalid pattern`))
		case 5, 6:
			odd := c.odd(40, "unknown member|old epoch|future epoch")
			id := when(odd, m.id, "unknown member", "nobody")
			epoch := when(odd, m.generation, "old epoch", 0, "future epoch", m.generation+9)
			if c.coin() {
				c.commit(odd, group, t, M{"MemberID": id, "Generation": epoch})
			} else {
				c.fetchOffsets(group, t, M{"MemberID": id, "MemberEpoch": epoch})
				c.steps[len(c.steps)-1].detail = odd
			}
		case 7, 8:
			c.administer(group, t, "consumer group")
		case 9:
			if c.coin() {
				c.do("to a consumer group", kmsg.ShareGroupHeartbeat, M{
					"GroupID":              group,
					"MemberID":             "m-s",
					"SubscribedTopicNames": t,
				})
			} else {
				c.do("to a consumer group", kmsg.LeaveGroup, M{
					"Group":   group,
					"Members": M{"InstanceID": "ia"},
					"min":     3,
				})
			}
		}
	}
}

func shareStory(c *client) {
	t := c.topic("t", 1)
	group := c.name + "g"
	members := []*member{{name: "a", id: "AAAAAAAAAAAAAAAAAAAAAQ"}, {name: "b", id: "AAAAAAAAAAAAAAAAAAAAAg"}}
	write := func() { c.produce("", t, 0, encode(anonymous, c.Intn(2), c.records(1+c.Intn(4)), nil), nil) }
	write()
	reset := c.odd(70, `share.auto.offset.reset=earliest|share.auto.offset.reset=earliest|
		share.auto.offset.reset=by_duration:P2D`)
	c.do("", kmsg.IncrementalAlterConfigs, M{
		"Resources": M{
			"ResourceType": 32,
			"ResourceName": group,
			"Configs":      pairs(reset, "share.record.lock.duration.ms=60000"),
		},
	})
	for _, m := range members { // Kafka assigns a partition only when it has set up its state.
		c.until(func() bool {
			c.heard(
				m,
				c.quiet(kmsg.ShareGroupHeartbeat, M{
					"GroupID":              group,
					"MemberID":             m.id,
					"MemberEpoch":          m.generation,
					"SubscribedTopicNames": t,
				}),
			)
			return m.owns() > 0
		})
	}
	exchange := func(m *member, odd string, api kmsg.Key, wait int) {
		batches := L{}
		done := 0
		if len(m.acquired) > 0 && (api == kmsg.ShareAcknowledge || c.coin()) && m.session > 0 {
			for done = 1; done < len(m.acquired) && m.acquired[done] == m.acquired[done-1]+1 && c.Intn(4) > 0; {
				done++
			}
			kind := pick(c, 1, 1, 2, 2, 3)
			batches = L{
				M{
					"FirstOffset": m.acquired[0],
					"LastOffset":  m.acquired[done-1],
					"AcknowledgeTypes": when(odd, kind,
						"unknown type", 9,
						"wrong number of types", slices.Repeat(L{1}, done+1),
					),
				},
			}
		}
		for _, other := range members {
			if odd == "another member's record" && other != m && len(other.acquired) > 0 {
				batches = L{M{"FirstOffset": other.acquired[0], "LastOffset": other.acquired[0], "AcknowledgeTypes": 1}}
				done = 0
			}
		}
		if odd == "record not yet fetched" {
			batches = L{M{"FirstOffset": 900, "LastOffset": 900, "AcknowledgeTypes": 1}}
			done = 0
		}
		epoch := when(odd, m.session, "wrong session epoch", m.session+5, "close", -1).(int)
		body := M{
			"on":                m.name,
			"GroupID":           group,
			"MemberID":          m.id,
			"ShareSessionEpoch": epoch,
			"Topics":            M{"id of": t, "Partitions": M{"Partition": 0, "AcknowledgementBatches": batches}},
		}
		if api == kmsg.ShareFetch {
			maps.Copy(body, M{
				"MaxWaitMillis":    wait,
				"MinBytes":         1,
				"MaxBytes":         1 << 20,
				"BatchSize":        500,
				"MaxRecords":       when(odd, 500, "two records", 2, "strictly two records", 2),
				"ShareAcquireMode": when(odd, 0, "strictly two records", 1),
				"min":              when(odd, 1, "strictly two records", 2),
			})
		}
		if api == kmsg.ShareFetch && done > 0 && batches[0].(M)["AcknowledgeTypes"] == 2 {
			odd = "after a release in the same request"
		}
		a := c.do(odd, api, body)
		if a.num("ErrorCode") == 0 {
			m.session++
			if a.code() == 0 && a.num("AcknowledgeErrorCode") <= 0 {
				m.acquired = m.acquired[done:]
			}
			if epoch == -1 {
				m.session = 0
				m.acquired = nil
				time.Sleep(300 * time.Millisecond) // Kafka releases the records after it has answered.
			}
		}
		var got []string
		for i, first := range a.all("FirstOffset") {
			for offset := first.Int(); offset <= a.all("LastOffset")[i].Int(); offset++ {
				m.acquired = append(m.acquired, offset)
				got = append(got, fmt.Sprint(offset, "#", a.all("DeliveryCount")[i].Int()))
			}
		}
		slices.Sort(m.acquired)
		// Ranges may be cut differently, batches without acquired records may come along, and an empty partition
		// may be left out.
		fields := c.steps[len(c.steps)-1].fields
		maps.DeleteFunc(fields, func(path, _ string) bool { return strings.HasPrefix(path, "Topics") })
		c.note("Acquired", got)
		if a.failure == "" && a.num("ErrorCode") == 0 {
			c.note("ErrorCode", errorName(int16(a.code())))
			c.note("AcknowledgeErrorCode", errorName(int16(max(0, a.num("AcknowledgeErrorCode")))))
		}
	}
	exchange(members[0], "first", kmsg.ShareFetch, 2500)
	for range 20 {
		odd := c.odd(35, `two records|strictly two records|close|wrong session epoch|unknown type|
			wrong number of types|another member's record|record not yet fetched`)
		switch m := pick(c, members...); c.Intn(11) {
		case 0, 1:
			write()
		case 2, 3, 4, 5:
			exchange(m, odd, kmsg.ShareFetch, 400)
		case 6, 7:
			exchange(m, odd, kmsg.ShareAcknowledge, 0)
		case 8:
			odd = c.odd(60, "future epoch|unknown member|empty group id|no member id|empty rack")
			a := c.do(odd, kmsg.ShareGroupHeartbeat, M{
				"GroupID":     when(odd, group, "empty group id", ""),
				"MemberID":    when(odd, m.id, "unknown member", "nobody", "no member id", ""),
				"MemberEpoch": when(odd, m.generation, "future epoch", m.generation+9),
				"RackID":      when(odd, nil, "empty rack", ""),
			})
			if odd == "" {
				c.heard(m, a)
			}
		case 9:
			c.administer(group, t, "share group")
		case 10:
			c.shareOffsets(group, t, "active ")
		}
	}
	for _, m := range members {
		exchange(m, "close", kmsg.ShareAcknowledge, 0)
		c.do("leave", kmsg.ShareGroupHeartbeat, M{"GroupID": group, "MemberID": m.id, "MemberEpoch": -1})
	}
	for range 5 {
		c.shareOffsets(group, t, "empty ")
	}
}

func (c *client) shareOffsets(group, topic, state string) {
	odd := c.odd(40, "unknown topic|unknown partition|unknown group|all topics")
	group = when(odd, group, "unknown group", group+"?").(string)
	name := when(odd, topic, "unknown topic", topic+"?")
	switch c.Intn(4) {
	case 0, 1:
		c.do(state+odd, kmsg.DescribeShareGroupOffsets, M{
			"Groups": M{
				"GroupID": group,
				"Topics": when(odd, M{"Topic": name, "Partitions": when(odd, 0, "unknown partition", 99)},
					"all topics", nil,
				),
			},
		})
	case 2:
		c.do(state+odd, kmsg.AlterShareGroupOffsets, M{
			"GroupID": group,
			"Topics":  at(odd, topic, 0, M{"StartOffset": c.Intn(2)}),
		})
	case 3:
		c.do(state+odd, kmsg.DeleteShareGroupOffsets, M{"GroupID": group, "Topics": M{"Topic": name}})
	}
}

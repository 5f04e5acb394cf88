// Stories about administration: topics, settings, ACLs, quotas, users and the cluster.
package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type setting struct {
	name, usual string
	kind        kmsg.ConfigType
}

// The keys that either broker describes, by the type of resource.
var settings = map[int][]setting{}

// The keys that Kafka describes. It is the first broker that warms up.
var kafkaKeys = map[int][]string{}

// Keys that name addresses, files or classes are never set.
var unsafeKey = regexp.MustCompile(`listener|ssl|sasl|url|class|providers|reporter|dir|voters|servers|` +
	`host|\.file|endpoint|proxy|overrides|^remote\.store|^adopt|^cluster|^peer|^admin`)

func warmUp(c *client) {
	t := c.topic("t", 1)
	for kind, key := range []string{"g", "x"} {
		c.until(func() bool {
			return c.quiet(kmsg.FindCoordinator, M{"CoordinatorType": kind, "CoordinatorKeys": key}).code() == 0
		})
	}
	for i := range 30 {
		m := &member{}
		name := fmt.Sprint(c.name, i)
		c.quiet(kmsg.InitProducerID, M{"TransactionalID": name, "TransactionTimeoutMillis": 1000})
		c.until(func() bool {
			c.heard(
				m,
				c.quiet(kmsg.ShareGroupHeartbeat, M{
					"GroupID":              name,
					"MemberID":             "m",
					"MemberEpoch":          m.generation,
					"SubscribedTopicNames": t,
				}),
			)
			return m.owns() > 0 || i > 0
		})
	}
	for kind, name := range map[int]string{2: t, 4: "1", 32: "g"} {
		a := c.quiet(kmsg.DescribeConfigs, M{"Resources": M{"ResourceType": kind, "ResourceName": name}})
		isKafka := kafkaKeys[kind] == nil
		for _, key := range a.Response.(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
			if isKafka {
				kafkaKeys[kind] = append(kafkaKeys[kind], key.Name)
			} else if kind == 4 && !slices.Contains(kafkaKeys[kind], key.Name) {
				// Kafka stores any unknown key of a broker.
				continue
			}
			if !slices.ContainsFunc(settings[kind], func(s setting) bool {
				return s.name == key.Name
			}) && (kind != 4 || !unsafeKey.MatchString(key.Name) && !key.ReadOnly) {
				usual := ""
				if key.Value != nil {
					usual = *key.Value
				}
				settings[kind] = append(settings[kind], setting{key.Name, usual, key.ConfigType})
			}
		}
		slices.SortFunc(settings[kind], func(a, b setting) int { return strings.Compare(a.name, b.name) })
	}
}

// settingTable tries one key with valid, boundary and invalid values. A broker's keys are only validated.
func settingTable(c *client, kind int) {
	c.independent = true
	key := settings[kind][c.number]
	values := strings.Split(map[kmsg.ConfigType]string{
		kmsg.ConfigTypeBoolean: "true|false|TRUE| false |1|yes|",
		kmsg.ConfigTypeDouble:  "0|1|0.25|.5|1e-5|1.5|-0.1|NaN|0,5|",
		kmsg.ConfigTypeString: "|producer|gzip|GZIP|none|uncompressed|CreateTime|LogAppendTime|logappendtime|" +
			"earliest|EARLIEST|by_duration:PT1H|by_duration:1h|read_committed|READ_COMMITTED",
		kmsg.ConfigTypeList: "|compact|Compact|compact,delete|delete, compact|compact,compact|" +
			"[compact]|compact,|*|0:1,1:1|0:1,*",
	}[key.kind], "|")
	if len(values) == 1 {
		values = strings.Split("-3|-2|-1|0|1|2|9|10|11|23|100|499|1000|5000|10000|15000|15001|45000|60000|60001|"+
			"1048575|1048576|2147483647|2147483648|"+
			"9223372036854775807|9223372036854775808| 15000 |+15000|15000.0|1e4|7d|15_000|abc|", "|")
	}
	if kind == 4 && len(values) > 30 {
		values = []string{"-1", "0", "1", "1048575", "2147483648", "abc"}
	}
	name := map[int]string{4: "", 32: c.name}[kind] // An empty name means all brokers.
	if kind == 2 {
		name = c.topic("t", 1)
	}
	label := map[int]string{2: "topic key " + key.name, 4: "broker keys", 32: "group key " + key.name}[kind]
	if !slices.Contains(kafkaKeys[kind], key.name) {
		label = "keys that Kafka lacks"
		values = nil
	}
	for _, value := range append(values, key.usual) {
		resource := M{"ResourceType": kind, "ResourceName": name, "Configs": pairs(key.name + "=" + value)}
		a := c.do(label, kmsg.IncrementalAlterConfigs, M{
			"Resources":    resource,
			"ValidateOnly": kind == 4,
			"detail":       fmt.Sprintf("%s=%q", key.name, value),
		})
		if kind == 4 && value == key.usual {
			resource["ResourceName"] = "1"
			c.do("broker keys, for one broker", kmsg.IncrementalAlterConfigs, M{
				"Resources":    resource,
				"ValidateOnly": true,
				"detail":       fmt.Sprintf("%s=%q", key.name, value),
			})
		}
		if a.code() == 0 && kind != 4 {
			c.note(
				"ReadBack",
				fmt.Sprintf(
					"%q",
					c.quiet(kmsg.DescribeConfigs, M{
						"Resources": M{"ResourceType": kind, "ResourceName": name, "ConfigNames": key.name},
					}).text("Value"),
				),
			)
			resource["Configs"] = M{"Name": key.name, "Op": 1}
			c.quiet(kmsg.IncrementalAlterConfigs, M{"Resources": resource})
		}
	}
}

func configStory(c *client) {
	t := c.topic("t", 1, c.odd(50, "retention.ms=1000000|cleanup.policy=compact"))
	for range 14 {
		odd := c.odd(60, `unknown topic|invalid name|empty name|unknown key|broker's key|removed key|null value|
			key twice|resource twice|append|subtract|append to a number|delete|delete an unknown key|
			lags in the wrong order|local above total retention|no keys|validate only|unknown type|group|
			client metrics|other broker|broker name|logger`)
		resource := M{
			"ResourceType": when(odd, 2,
				"unknown type", 0,
				"group", 32,
				"client metrics", 16,
				"other broker", 4,
				"broker name", 4,
				"logger", 8,
			),
			"ResourceName": when(odd, t,
				"unknown topic", t+"x",
				"invalid name", "no good",
				"empty name", "",
				"other broker", "7",
				"broker name", "one",
				"logger", "7",
			),
		}
		if c.Intn(3) == 0 {
			resource["ConfigNames"] = when(odd,
				pick(c, L{"retention.ms", "cleanup.policy"}, L{"segment.ms", "nonsense"}),
				"group", "share.isolation.level",
				"client metrics", nil,
			)
			c.do(odd, kmsg.DescribeConfigs, M{
				"Resources":            when(odd, resource, "resource twice", L{resource, resource}),
				"IncludeSynonyms":      c.coin(),
				"IncludeDocumentation": c.coin(),
			})
			continue
		}
		api := pick(c, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs)
		operation := when(odd, 0,
			"append", 2,
			"subtract", 3,
			"append to a number", 2,
			"delete", 1,
			"delete an unknown key", 1,
		)
		resource["Configs"] = when(odd,
			pairs(pick(c, "retention.ms=86400000", "segment.ms=600000", "cleanup.policy=compact,delete")),
			"unknown key", pairs("retention=1"),
			"broker's key", pairs("log.retention.ms=1"),
			"removed key", pairs("message.format.version=2.8"),
			"null value", M{"Name": "retention.ms"},
			"key twice", pairs("segment.ms=600000", "segment.ms=700000"),
			"lags in the wrong order", pairs("min.compaction.lag.ms=9000", "max.compaction.lag.ms=1000"),
			"local above total retention", pairs("retention.ms=100000", "local.retention.ms=900000"),
			"no keys", L{},
			"group", pairs("share.isolation.level=read_committed"),
			"client metrics", pairs(pick(c, "interval.ms=1000", "interval.ms=1", "match=nonsense")),
			"other broker", pairs("log.retention.ms=100000"),
		)
		if operation != 0 {
			api = kmsg.IncrementalAlterConfigs
			resource["Configs"] = M{
				"Op":    operation,
				"Value": when(odd, pick(c, "compact", "delete"), "append to a number", "5"),
				"Name": when(odd, "cleanup.policy",
					"append to a number", "retention.ms",
					"delete an unknown key", "nonsense",
				),
			}
		}
		if odd == "resource twice" { // Kafka never answers such an AlterConfigs.
			api = kmsg.IncrementalAlterConfigs
		}
		c.do(odd, api, M{
			"Resources":    when(odd, resource, "resource twice", L{resource, resource}),
			"ValidateOnly": odd == "validate only",
		})
	}
	c.do("", kmsg.ListConfigResources, M{"own": true, "ResourceTypes": pick[any](c, nil, 2, 16, 32, 99)})
}

func topicStory(c *client) {
	names := []string{c.name + "a.b", c.name + "c"}
	c.topic("c", 2)
	for range 14 {
		odd := c.odd(20, "invalid name|empty name|dot|name of 249|name of 250|colliding name|topic twice|upper case")
		name := when(odd, pick(c, names...),
			"invalid name", c.name+pick(c, " x", "/x", "é", ":x"),
			"empty name", "",
			"dot", pick(c, ".", ".."),
			"colliding name", c.name+"a_b",
			"name of 249", c.name+strings.Repeat("n", 249-len(c.name)),
			"name of 250", c.name+strings.Repeat("n", 250-len(c.name)),
			"upper case", c.name+"C",
		).(string)
		or := func(percent int, oddities string) {
			if more := c.odd(percent, oddities); odd == "" {
				odd = more
			}
		}
		list := func(one any) any {
			return when(odd, one, "topic twice", L{one, one}, "no topics", L{}, "all topics", nil)
		}
		switch c.Intn(12) {
		case 0, 1, 2, 3:
			or(65, `defaults|0 partitions|-2 partitions|20000 partitions|0 replicas|3 replicas|assignment|
				assignment and counts|assignment with a gap|unknown broker|broker twice|unknown key|invalid value|
				null value|key twice|validate only|min.insync.replicas=2|no topics|tiered`)
			assignment := when(odd, nil,
				"assignment", L{M{"Replicas": 1}, M{"Partition": 1, "Replicas": 1}},
				"assignment and counts", M{"Replicas": 1},
				"assignment with a gap", M{"Partition": 1, "Replicas": 1},
				"unknown broker", M{"Replicas": 7},
				"broker twice", M{"Replicas": L{1, 1}},
			)
			topic := M{
				"Topic": name,
				"NumPartitions": when(odd, 1+c.Intn(3),
					"defaults", -1,
					"0 partitions", 0,
					"-2 partitions", -2,
					"20000 partitions", 20000,
				),
				"ReplicationFactor": when(odd, 1, "defaults", -1, "0 replicas", 0, "3 replicas", 3),
				"ReplicaAssignment": assignment,
				"Configs": when(odd, pairs(odd),
					"unknown key", pairs("retention=1"),
					"invalid value", pairs("retention.ms=week"),
					"null value", M{"Name": "retention.ms"},
					"key twice", pairs("retention.ms=100000", "retention.ms=200000"),
					"tiered", pairs("remote.storage.enable=true"),
				),
			}
			if assignment != nil && odd != "assignment and counts" {
				topic["NumPartitions"] = -1
				topic["ReplicationFactor"] = -1
			}
			c.do(odd, kmsg.CreateTopics, M{
				"Topics":       list(topic),
				"ValidateOnly": odd == "validate only" || odd == "20000 partitions",
			})
			c.learn(name)
		case 4:
			or(40, "by id|by id|name and id|no topics")
			c.do(odd, kmsg.DeleteTopics, M{
				"TopicNames": list(name),
				"min":        when(odd, 0, "by id", 6, "name and id", 6),
				"Topics": list(when(odd, M{"Topic": name, "TopicID": [16]byte{}},
					"by id", M{"id of": name},
					"name and id", M{"Topic": name},
				)),
			})
		case 5, 6:
			or(40, "assignment|unknown broker|two replicas|empty assignment|validate only")
			c.do(odd, kmsg.CreatePartitions, M{
				"ValidateOnly": odd == "validate only",
				"Topics": list(M{
					"Topic": name,
					"Count": c.Intn(6) - 1,
					"Assignment": when(odd, nil,
						"assignment", M{"Replicas": 1},
						"unknown broker", M{"Replicas": 7},
						"two replicas", M{"Replicas": L{1, 1}},
						"empty assignment", L{},
					),
				}),
			})
		case 7, 8:
			or(50, "by id|all topics|no topics|automatic creation")
			create := odd == "automatic creation" || odd != "" && odd != "by id" && c.coin()
			a := c.do(odd, kmsg.Metadata, M{
				"Topics": list(when(odd, M{"Topic": name, "TopicID": [16]byte{}},
					"by id", M{"id of": name},
				)),
				"own":                                strings.HasSuffix(odd, "topics"),
				"AllowAutoTopicCreation":             create,
				"IncludeTopicAuthorizedOperations":   c.coin(),
				"IncludeClusterAuthorizedOperations": c.coin(),
				"min": when(odd, map[bool]int{false: 4}[create],
					"by id", 12,
					"all topics", 1,
				),
				"detail": fmt.Sprint("create ", create),
			})
			if create && a.code() == 3 {
				time.Sleep(500 * time.Millisecond)
				c.settle()
			}
			c.learn(name)
		case 9:
			or(50, "limit 1|limit 0|cursor|cursor outside")
			c.do(odd, kmsg.DescribeTopicPartitions, M{
				"Topics":                 when(odd, L{M{"Topic": name}, M{"Topic": names[1]}}),
				"ResponsePartitionLimit": when(odd, 2000, "limit 1", 1, "limit 0", 0),
				"Cursor": when(odd, nil,
					"cursor", M{"Topic": names[1], "Partition": c.Intn(4)},
					"cursor outside", M{"Topic": "zz"},
				),
			})
		case 10:
			partitions := M{"Topic": name, "Partitions": pick(c, L{0}, L{0, 99})}
			api := pick(c, kmsg.ElectLeaders, kmsg.ListPartitionReassignments, kmsg.DescribeLogDirs)
			body := M{"Topics": partitions}
			if api == kmsg.ElectLeaders {
				body["ElectionType"] = c.Intn(2)
			}
			c.do("", api, body)
		case 11:
			odd = c.odd(70, "cancel|unknown broker|no replicas|broker twice|unknown partition")
			c.do(odd, kmsg.AlterPartitionAssignments, M{
				"Topics": at(odd, name, 0, M{
					"Replicas": when(odd, 1,
						"cancel", nil,
						"unknown broker", 7,
						"no replicas", L{},
						"broker twice", L{1, 1},
					),
				}),
			})
		}
	}
}

func securityStory(c *client) {
	acl := func(odd string) M {
		return M{
			"ResourceType": when(odd, pick(c, 2, 2, 3, 5),
				"any resource", 1,
				"cluster with another name", 4,
				"user resource", 7,
				"token resource", 6,
			),
			"ResourceName": when(odd, c.name+pick(c, "", "a", "ab"),
				"empty name", "",
				"star in a name", c.name+"*",
			),
			"ResourcePatternType": when(odd, pick(c, 3, 4), "any pattern", 1, "match", 2),
			"Principal": when(odd, "User:"+c.name+pick(c, "u", "v"),
				"principal without a type", c.name,
				"group principal", "Group:"+c.name,
				"lower-case type", "user:"+c.name,
				"empty user", "User:",
			),
			"Host":           when(odd, pick(c, "*", "127.0.0.9"), "empty host", "", "subnet", "127.0.0.0/8"),
			"Operation":      when(odd, pick(c, 2, 3, 4, 8), "any operation", 1, "unfit operation", 12),
			"PermissionType": when(odd, pick(c, 2, 3), "any permission", 1),
		}
	}
	user := c.name + "u"
	for range 24 {
		switch c.Intn(9) {
		case 0, 1:
			odd := c.odd(50, `any resource|cluster with another name|user resource|token resource|empty name|
				star in a name|any pattern|match|principal without a type|group principal|lower-case type|
				empty user|empty host|subnet|any operation|unfit operation|any permission|twice`)
			one := acl(odd)
			c.do(odd, kmsg.CreateACLs, M{"Creations": when(odd, one, "twice", L{one, one})})
		case 2, 3:
			filter := acl(c.odd(50, "any pattern|match"))
			for _, name := range []string{"ResourceType", "Principal", "Host", "Operation", "PermissionType"} {
				if c.Intn(4) > 0 {
					filter[name] = when(name, 1, "Principal", nil, "Host", nil)
				}
			}
			if c.Intn(3) == 0 {
				c.do("", kmsg.DeleteACLs, M{"Filters": pick(c, L{filter}, L{filter, filter})})
			} else {
				c.do("", kmsg.DescribeACLs, filter)
			}
		case 4, 5:
			odd := c.odd(55, `remove|zero|negative|fraction|huge|unknown key|key twice|unknown type|empty name|
				no entity|type twice|address with a byte rate|user with a connection rate|entity twice|
				validate only|no operations`)
			u := M{"Type": "user", "Name": user}
			id := M{"Type": "client-id", "Name": c.name + "c"}
			operation := M{
				"Key": when(odd,
					pick(c,
						"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate",
					),
					"unknown key", "rate",
					"user with a connection rate", "connection_creation_rate",
				),
				"Value":  when(odd, 1000, "zero", 0, "negative", -1, "fraction", 10.5, "huge", 1e30),
				"Remove": odd == "remove",
			}
			entry := M{
				"Ops": when(odd, operation, "key twice", L{operation, operation}, "no operations", L{}),
				"Entity": when(odd, pick(c, L{u}, L{id}, L{u, id}, L{u, M{"Type": "client-id"}}),
					"unknown type", M{"Type": "group", "Name": user},
					"empty name", M{"Type": "user", "Name": ""},
					"no entity", L{},
					"type twice", L{u, u},
					"address with a byte rate", M{"Type": "ip", "Name": "127.0.0.9"},
				),
			}
			c.do(odd, kmsg.AlterClientQuotas, M{
				"Entries":      when(odd, entry, "entity twice", L{entry, entry}),
				"ValidateOnly": odd == "validate only",
				"detail":       operation["Key"],
			})
		case 6:
			odd := c.odd(40, `unknown type|type twice|user and address|exact without a name|default with a name|
				no components`)
			u := M{
				"EntityType": when(odd, "user", "unknown type", "group"),
				"MatchType":  when(odd, 0, "default with a name", 1),
				"Match":      when(odd, user, "exact without a name", nil),
			}
			c.do(odd, kmsg.DescribeClientQuotas, M{
				"own":    true,
				"Strict": c.coin(),
				"Components": when(odd, pick(c, L{u}, L{u, M{"EntityType": "client-id", "MatchType": 1 + c.Intn(2)}}),
					"type twice", L{u, u},
					"user and address", L{u, M{"EntityType": "ip", "MatchType": 2}},
					"no components", L{},
				),
			})
		case 7:
			odd := c.odd(60, `delete|delete|few iterations|many iterations|unknown mechanism|empty name|twice|
				set and delete|empty salt|short password`)
			mechanism := when(odd, 1+c.Intn(2), "unknown mechanism", 0).(int)
			set := M{
				"Name":           when(odd, user, "empty name", ""),
				"Mechanism":      mechanism,
				"Iterations":     when(odd, pick(c, 4096, 16384), "few iterations", 4095, "many iterations", 16385),
				"Salt":           when(odd, []byte("salt"), "empty salt", []byte{}),
				"SaltedPassword": make([]byte, when(odd, 32*mechanism, "short password", 6).(int)),
			}
			remove := M{"Name": user, "Mechanism": mechanism}
			c.do(odd, kmsg.AlterUserSCRAMCredentials, M{
				"Upsertions": when(odd, set, "delete", nil, "twice", L{set, set}),
				"Deletions":  when(odd, nil, "delete", remove, "set and delete", remove),
			})
		case 8:
			odd := c.odd(50, "all|none|twice|empty name")
			u := M{"Name": when(odd, user, "empty name", "")}
			c.do(odd, kmsg.DescribeUserSCRAMCredentials, M{
				"own":   odd != "empty name",
				"Users": when(odd, u, "all", nil, "none", L{}, "twice", L{u, u}),
			})
		}
	}
}

func clusterStory(c *client) {
	c.independent = true
	t := c.topic("t", 1)
	for _, software := range []string{"twin", "with a blank", ""} {
		c.do(software, kmsg.ApiVersions, M{
			"on":                    software,
			"ClientSoftwareName":    software,
			"ClientSoftwareVersion": "1.0",
		})
	}
	for _, endpoint := range []int{1, 2, 3} {
		c.do(fmt.Sprint("endpoint ", endpoint), kmsg.DescribeCluster, M{
			"EndpointType":                       endpoint,
			"IncludeClusterAuthorizedOperations": c.coin(),
		})
	}
	for kind := range 4 {
		for _, key := range []string{c.name, ""} {
			c.do(fmt.Sprint("type ", kind), kmsg.FindCoordinator, M{
				"CoordinatorType": kind,
				"CoordinatorKey":  key,
				"CoordinatorKeys": L{key, "b"},
			})
		}
	}
	c.do("without SASL", kmsg.SASLHandshake, M{"on": "sasl", "Mechanism": "PLAIN"})
	for _, name := range []string{"__consumer_offsets", "__transaction_state"} {
		c.do("internal topic", kmsg.Metadata, M{"Topics": M{"Topic": name, "TopicID": [16]byte{}}})
		c.do("internal topic", kmsg.CreateTopics, M{
			"Topics":       M{"Topic": name, "NumPartitions": 1, "ReplicationFactor": 1},
			"ValidateOnly": true,
		})
		c.do("internal topic", kmsg.CreatePartitions, M{"Topics": M{"Topic": name, "Count": 60}, "ValidateOnly": true})
	}
	for _, name := range []string{"__cluster_metadata", "__" + c.name, "_schemas"} {
		c.do(name[:3], kmsg.CreateTopics, M{
			"Topics":       M{"Topic": name, "NumPartitions": 1, "ReplicationFactor": 1},
			"ValidateOnly": true,
		})
	}
	for _, kind := range []int{2, 4, 32} {
		c.do("all keys", kmsg.DescribeConfigs, M{
			"Resources":       M{"ResourceType": kind, "ResourceName": map[int]string{2: t, 4: "1", 32: c.name}[kind]},
			"IncludeSynonyms": kind == 2,
		})
		maps.DeleteFunc(c.steps[len(c.steps)-1].fields, func(path, _ string) bool {
			return kind == 4 && unsafeKey.MatchString(path)
		})
	}
}

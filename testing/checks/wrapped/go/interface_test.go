// Tests the unpacked module beyond the manual's example. wrappers.py runs a copy outside the checkout.

package orders

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"millrace.invalid/millracetest"
)

const short = 50 * time.Millisecond

// recorder keeps the failure of a call, in place of ending the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, values ...any) { r.failure = fmt.Sprintf(format, values...) }

func fails(t *testing.T, cause string, call func(testing.TB)) {
	t.Helper()
	r := &recorder{TB: t}
	if call(r); !strings.Contains(r.failure, cause) {
		t.Errorf("the failure %q lacks %q", r.failure, cause)
	}
}

func TestInterfaceMovesALeaderOnlyToARunningBroker(t *testing.T) {
	options := millracetest.Options{Brokers: 3, Topics: []string{"orders:1"}, Settings: map[string]string{"node.id": "0"}}
	cluster := millracetest.Start(t, options)
	if cluster.Brokers[2].ID != 2 || cluster.Brokers[2].Kafka != cluster.BootstrapServers[2] {
		t.Errorf("the brokers are %v", cluster.Brokers)
	}
	if cluster.MoveLeader(t, "orders", 0, 0) != 0 || cluster.MoveLeader(t, "orders", 0, millracetest.Any) == 0 {
		t.Error("the leader has not moved")
	}
	cluster.PauseBroker(t, 0)
	cluster.ResumeBroker(t, 0)
	cluster.KillBroker(t, 0)
	fails(t, "/leader", func(t testing.TB) { cluster.MoveLeader(t, "orders", 0, 0) })
	cluster.StartBroker(t, 0)
	cluster.StopBroker(t, 0)
}

func TestInterfaceListsRemovesAndRefusesFaults(t *testing.T) {
	cluster := millracetest.Start(t, millracetest.Options{})
	first := cluster.AddFault(t, millracetest.Fault{Action: "delay", DelayMs: 5, TransactionalID: "t", Broker: new(1)})
	twice := millracetest.Fault{Action: "error", API: "Produce", Topic: "a", Partition: new(0), Count: 2}
	second := cluster.AddFault(t, twice)
	fails(t, "504", func(t testing.TB) { cluster.WaitForFault(t, first.ID, 1, short) })
	cluster.RemoveFault(t, first.ID)
	if faults := cluster.Faults(t); !slices.Equal(faults, []millracetest.FaultState{{ID: second.ID, Remaining: 2}}) {
		t.Errorf("the faults are %v", faults)
	}
	if cluster.ClearFaults(t); len(cluster.Faults(t)) != 0 {
		t.Error("a fault is left")
	}
	// The partition 0 must not count as unset.
	fails(t, "topic", func(t testing.TB) { cluster.AddFault(t, millracetest.Fault{Action: "delay", Partition: new(0)}) })
	cluster.Stop()
	if _, err := os.Stat(cluster.DataDir); cluster.DataDir == "" || err == nil {
		t.Error("the data is left")
	}
	fails(t, "does not answer", cluster.ClearFaults)
}

func TestInterfaceWaitsForEvents(t *testing.T) {
	const group = "a b/c"
	cluster := millracetest.Start(t, millracetest.Options{Topics: []string{"orders"}})
	fault := cluster.AddFault(t, millracetest.Fault{Action: "delay", API: "JoinGroup", Group: group, DelayMs: 5})
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.Bootstrap), kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if state := cluster.WaitForFault(t, fault.ID, 1, time.Minute); state.Hits != 1 {
		t.Errorf("the fault is %v", state)
	}
	cluster.WaitForGroup(t, group, 1, time.Minute)
	cluster.WaitForGroup(t, group, millracetest.Any, time.Minute)
	fails(t, "504", func(t testing.TB) { cluster.WaitForGroup(t, group, 2, short) })
}

func TestInterfaceNamesTheCauseOfAFailedStart(t *testing.T) {
	for cause, options := range map[string]millracetest.Options{
		"num.partitions": {Settings: map[string]string{"num.partitions": "x"}},
		"missing":        {Binary: "./missing"},
	} {
		if _, err := millracetest.New(options); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("the error %v lacks %q", err, cause)
		}
	}
}

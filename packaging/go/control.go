package millracetest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"testing"
	"time"
)

// Any stands for any number of members in WaitForGroup, and for any other in-sync replica in MoveLeader.
const Any = -1

// Fault hits the requests that match all given fields from API to Broker.
type Fault struct {
	Action          string `json:"action"`        // error, delay, disconnect-before or disconnect-after.
	API             string `json:"api,omitempty"` // Kafka's name of the request, such as Produce.
	Topic           string `json:"topic,omitempty"`
	Partition       *int   `json:"partition,omitempty"` // Needs Topic.
	Group           string `json:"group,omitempty"`
	TransactionalID string `json:"transactional_id,omitempty"`
	Client          string `json:"client,omitempty"` // The client's id.
	Broker          *int   `json:"broker,omitempty"`
	Count           int    `json:"count,omitempty"`    // The number of requests to hit: by default 1, and -1 for all.
	Error           string `json:"error,omitempty"`    // For the action error: Kafka's name of the error.
	DelayMs         int    `json:"delay_ms,omitempty"` // For the action delay.
}

// FaultState is the state of a fault at the time of the call.
type FaultState struct {
	ID        int
	Hits      int
	Remaining int
}

// AddFault adds a fault. Like all methods that take t, it ends the test with t.Fatal if the call fails.
func (c *Cluster) AddFault(t testing.TB, fault Fault) (state FaultState) {
	t.Helper()
	c.call(t, request{method: "POST", route: "/faults", body: fault}, &state)
	return state
}

// Faults returns the faults, with their hits so far.
func (c *Cluster) Faults(t testing.TB) (states []FaultState) {
	t.Helper()
	c.call(t, request{method: "GET", route: "/faults"}, &states)
	return states
}

// WaitForFault returns the fault when it has hit so many requests. The test fails after the timeout.
func (c *Cluster) WaitForFault(t testing.TB, id, hits int, timeout time.Duration) (state FaultState) {
	t.Helper()
	body := map[string]any{"hits": hits, "timeout_ms": timeout.Milliseconds()}
	c.call(t, request{"POST", fmt.Sprintf("/faults/%d/wait", id), body, timeout}, &state)
	return state
}

// RemoveFault removes one fault.
func (c *Cluster) RemoveFault(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "DELETE", route: fmt.Sprintf("/faults/%d", id)}, nil)
}

// ClearFaults removes all faults.
func (c *Cluster) ClearFaults(t testing.TB) {
	t.Helper()
	c.call(t, request{method: "DELETE", route: "/faults"}, nil)
}

// WaitForGroup returns when the group is stable with exactly so many members, or Any. The test fails after the timeout.
func (c *Cluster) WaitForGroup(t testing.TB, id string, members int, timeout time.Duration) {
	t.Helper()
	body := map[string]any{"timeout_ms": timeout.Milliseconds()}
	if members != Any {
		body["members"] = members
	}
	c.call(t, request{"POST", "/groups/" + url.PathEscape(id) + "/wait", body, timeout}, nil)
}

// MoveLeader moves the leadership of a partition to a broker, or to Any, and returns the new leader's id.
func (c *Cluster) MoveLeader(t testing.TB, topic string, partition, broker int) int {
	t.Helper()
	body := map[string]any{}
	if broker != Any {
		body["broker"] = broker
	}
	var moved struct{ Leader int }
	route := fmt.Sprintf("/topics/%s/partitions/%d/leader", url.PathEscape(topic), partition)
	c.call(t, request{method: "POST", route: route, body: body}, &moved)
	return moved.Leader
}

// StopBroker returns when the broker has stopped. It keeps its ports and its data.
func (c *Cluster) StopBroker(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "POST", route: fmt.Sprintf("/brokers/%d/stop", id)}, nil)
}

// StartBroker returns when the broker runs again.
func (c *Cluster) StartBroker(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "POST", route: fmt.Sprintf("/brokers/%d/start", id)}, nil)
}

// KillBroker ends the broker as a crash does. StartBroker brings it back.
func (c *Cluster) KillBroker(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "POST", route: fmt.Sprintf("/brokers/%d/kill", id)}, nil)
}

// PauseBroker makes the broker answer nothing until ResumeBroker. It keeps its connections.
func (c *Cluster) PauseBroker(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "POST", route: fmt.Sprintf("/brokers/%d/pause", id)}, nil)
}

// ResumeBroker lets a paused broker go on.
func (c *Cluster) ResumeBroker(t testing.TB, id int) {
	t.Helper()
	c.call(t, request{method: "POST", route: fmt.Sprintf("/brokers/%d/resume", id)}, nil)
}

type request struct {
	method, route string
	body          any
	wait          time.Duration // How long the brokers may wait before they respond.
}

func (c *Cluster) call(t testing.TB, r request, result any) {
	t.Helper()
	if err := c.send(r, result); err != nil {
		t.Fatalf("%s %s: %v", r.method, r.route, err)
	}
}

func (c *Cluster) send(r request, result any) error {
	var body bytes.Buffer
	if r.body != nil {
		if err := json.NewEncoder(&body).Encode(r.body); err != nil {
			return err
		}
	}
	message, err := http.NewRequest(r.method, c.Control+r.route, &body)
	if err != nil {
		return err
	}
	message.Header.Set("Content-Type", "application/json")
	// Tests may replace the default transport by a mock, and may look for the goroutines of idle connections.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: c.timeout + r.wait}
	response, err := client.Do(message)
	if err != nil {
		return fmt.Errorf("millrace dev does not answer: %w", err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= 400:
		return fmt.Errorf("%d %s", response.StatusCode, answer)
	case result == nil:
		return nil
	}
	return json.Unmarshal(answer, result)
}

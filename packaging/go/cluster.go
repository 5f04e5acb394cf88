// Package millracetest runs `millrace dev` for a test: real brokers for any Kafka client, with faults on request.
package millracetest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

const logBytes = 1 << 16

var difference = regexp.MustCompile(`Unlike Millrace, .*? follows Kafka\.`)

// Options describes the brokers. The zero value gives one broker without topics.
type Options struct {
	Brokers  int               // 1 or 3.
	Topics   []string          // Each as NAME[:PARTITIONS[:compact]].
	Settings map[string]string // Configuration keys of the brokers.
	Strict   bool              // Whether the brokers have Kafka's limits, defaults and delays.
	Binary   string            // Another program than that of the module.
	Timeout  time.Duration     // The limit for the start and for each call, by default a minute.
}

// Broker is one broker of a Cluster.
type Broker struct {
	ID    int
	Kafka string // HOST:PORT for Kafka clients.
	Admin string // The URL of its HTTP interface.
}

// Cluster is a set of brokers with temporary data on free loopback ports. They end with this process at the latest.
type Cluster struct {
	Bootstrap        string   // The value for bootstrap.servers.
	BootstrapServers []string // The same addresses as a list.
	Admin            string   // The URL of the console and the HTTP interface.
	Registry         string   // The URL of the schema registry.
	Control          string   // The URL of the routes for faults.
	DataDir          string   `json:"data_dir"`
	PID              int
	Brokers          []Broker

	command *exec.Cmd
	input   io.Closer
	timeout time.Duration
	log     tail
	stop    sync.Once
}

// Start returns when the brokers are ready and the topics exist. The brokers stop when the test and its subtests have
// ended. A failed test shows their log, and any other test their warnings of differences from Kafka.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	cluster, err := New(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cluster.Stop()
		if t.Failed() {
			t.Logf("the log of millrace dev:\n%s", cluster.Log())
			return
		}
		for _, warning := range difference.FindAllString(cluster.Log(), -1) {
			t.Log(warning)
		}
	})
	return cluster
}

// New is like Start, for brokers that outlive a test, as in TestMain. The caller calls Stop.
func New(options Options) (*Cluster, error) {
	cluster := &Cluster{timeout: options.Timeout}
	if cluster.timeout == 0 {
		cluster.timeout = time.Minute
	}
	output, err := cluster.spawn(options)
	if err != nil {
		return nil, fmt.Errorf("millrace dev did not start: %w", err)
	}
	lines := make(chan []byte, 1)
	go func() {
		line, _ := bufio.NewReader(output).ReadBytes('\n')
		lines <- line
	}()
	select {
	case line := <-lines:
		if len(line) == 0 {
			cluster.Stop()
			err = fmt.Errorf("it ended with %v", cluster.command.ProcessState)
		} else {
			err = json.Unmarshal(line, cluster)
		}
	case <-time.After(cluster.timeout):
		err = fmt.Errorf("not ready after %v; raise Options.Timeout", cluster.timeout)
	}
	if err != nil {
		cluster.Stop()
		return nil, fmt.Errorf("millrace dev did not start: %w\n%s", err, cluster.Log())
	}
	cluster.BootstrapServers = strings.Split(cluster.Bootstrap, ",")
	return cluster, nil
}

func (c *Cluster) spawn(options Options) (output io.Reader, err error) {
	if options.Binary == "" {
		if options.Binary, err = Binary(); err != nil {
			return nil, err
		}
	}
	// The input closes even if this process is killed, and the brokers then remove their data.
	flags := []string{"dev", "--exit-with-stdin"}
	if options.Brokers != 0 {
		flags = append(flags, fmt.Sprintf("--brokers=%d", options.Brokers))
	}
	if options.Strict {
		flags = append(flags, "--strict")
	}
	for _, topic := range options.Topics {
		flags = append(flags, "--topic="+topic)
	}
	for key, value := range options.Settings {
		flags = append(flags, "--set="+key+"="+value)
	}
	c.command = exec.Command(options.Binary, flags...)
	c.command.Stderr = &c.log
	c.command.WaitDelay = time.Minute
	if c.input, err = c.command.StdinPipe(); err != nil {
		return nil, err
	}
	if output, err = c.command.StdoutPipe(); err != nil {
		return nil, err
	}
	return output, c.command.Start()
}

// Stop stops the brokers, and removes their data. A second call does nothing.
func (c *Cluster) Stop() {
	c.stop.Do(func() {
		kill := time.AfterFunc(max(c.timeout, time.Minute), func() { _ = c.command.Process.Kill() })
		defer kill.Stop()
		_ = c.input.Close()
		_ = c.command.Wait()
	})
}

// Log returns the end of the brokers' log.
func (c *Cluster) Log() string {
	c.log.Lock()
	defer c.log.Unlock()
	return string(c.log.bytes)
}

// tail keeps the last logBytes that are written to it.
type tail struct {
	sync.Mutex
	bytes []byte
}

func (t *tail) Write(more []byte) (int, error) {
	t.Lock()
	defer t.Unlock()
	t.bytes = append(t.bytes, more...)
	t.bytes = t.bytes[max(0, len(t.bytes)-logBytes):]
	return len(more), nil
}

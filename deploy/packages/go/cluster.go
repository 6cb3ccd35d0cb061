// Package vltava gives a test a real, temporary Vltava cluster. It speaks the Kafka protocol, and its brokers can be
// killed.
//
// Every error ends the test with t.Fatal, so call the methods from the test's own goroutine.
package vltava

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// Options describe a cluster. The zero value gives three brokers for one test.
type Options struct {
	// Brokers is 3 by default.
	Brokers int
	// Settings are broker properties.
	Settings map[string]string
	// Timeout limits the start and each later wait. It is a minute by default.
	Timeout time.Duration
	// Topics are the topics to create, with their partition counts.
	Topics map[string]int
	// Secure requires TLS, a login and ACLs.
	Secure bool
	// Apply is the path of a file for `vltava apply`.
	Apply string
	// Shared gives all tests with the same options, except for Topics, the same cluster. It recovers after each test,
	// and ends with this process.
	Shared bool
}

// Cluster is one test's handle on a cluster.
type Cluster struct {
	// BootstrapServers has the brokers' addresses, separated by commas.
	BootstrapServers string `json:"bootstrap_servers"`
	// SchemaRegistryURL has the registries of all brokers, separated by commas.
	SchemaRegistryURL string `json:"-"`
	// SingleRegistryURL leads to the registry of a broker that is neither killed nor paused.
	SingleRegistryURL string `json:"single_registry_url"`
	// Login is nil unless the cluster is secured.
	Login   *Login    `json:"login"`
	Brokers []*Broker `json:"brokers"`

	t          testing.TB
	supervisor *supervisor
}

// Login is the administrator of a secured cluster. Clients use SASL over TLS, and trust the PEM file CAFile.
type Login struct {
	Mechanism string `json:"mechanism"`
	Username  string `json:"username"`
	Password  string `json:"password"`
	CAFile    string `json:"ca_file"`
}

// Broker is one broker process. It keeps its addresses across restarts.
type Broker struct {
	NodeID            int    `json:"node_id"`
	Address           string `json:"address"`
	SchemaRegistryURL string `json:"schema_registry_url"`
	ConsoleURL        string `json:"console_url"`
	LogFile           string `json:"log_file"`

	cluster *Cluster
}

// Start starts the brokers and waits until they are ready. When the test ends, it prints their logs if the test has
// failed, and removes the cluster unless it is shared.
func Start(t testing.TB, options Options) *Cluster {
	t.Helper()
	start, finish := startSupervisor, (*supervisor).stop
	if options.Shared {
		start, finish = sharedSupervisor, (*supervisor).recoverOrDiscard
	}
	if options.Apply != "" {
		// `go test` reuses its last result unless a file that the test process itself has looked at has changed.
		_, err := os.Stat(options.Apply)
		check(t, err)
	}
	process, err := start(options.arguments())
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			if answer, err := process.call("logs"); err == nil {
				t.Log(answer.Logs)
			}
		}
		finish(process)
	})
	cluster := &Cluster{t: t, supervisor: process}
	warnings, err := process.describe(cluster)
	check(t, err)
	for _, warning := range warnings {
		t.Log(warning)
	}
	var registries []string
	for _, broker := range cluster.Brokers {
		broker.cluster = cluster
		if broker.SchemaRegistryURL != "" {
			registries = append(registries, broker.SchemaRegistryURL)
		}
	}
	cluster.SchemaRegistryURL = strings.Join(registries, ",")
	for name, partitions := range options.Topics {
		cluster.CreateTopic(name, partitions)
	}
	return cluster
}

// Addresses returns the brokers' addresses, as Go's clients take them.
func (c *Cluster) Addresses() []string {
	return strings.Split(c.BootstrapServers, ",")
}

// TLSConfig trusts the brokers and their registries. It is nil unless the cluster is secured.
func (c *Cluster) TLSConfig() *tls.Config {
	c.t.Helper()
	if c.Login == nil {
		return nil
	}
	authority, err := os.ReadFile(c.Login.CAFile)
	check(c.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: roots}
}

// CreateTopic creates the topic, unless it exists with this partition count.
func (c *Cluster) CreateTopic(name string, partitions int) {
	c.t.Helper()
	c.call("create", name, partitions)
}

// Leader waits until a broker that is neither killed nor paused leads the partition.
func (c *Cluster) Leader(topic string, partition int) *Broker {
	c.t.Helper()
	return c.Brokers[c.call("leader", topic, partition).NodeID-1]
}

// Recover brings back all killed and paused brokers, and waits until their replicas are in sync.
func (c *Cluster) Recover() {
	c.t.Helper()
	c.call("recover")
}

// Logs returns the end of each broker's log.
func (c *Cluster) Logs() string {
	c.t.Helper()
	return c.call("logs").Logs
}

// Kill sends SIGKILL, and waits for the process to exit.
func (b *Broker) Kill() {
	b.cluster.t.Helper()
	b.cluster.call("kill", b.NodeID)
}

// Pause sends SIGSTOP. The broker's connections stay open, and get no response.
func (b *Broker) Pause() {
	b.cluster.t.Helper()
	b.cluster.call("pause", b.NodeID)
}

// Resume ends a pause. If no other broker is down, it waits until all replicas are in sync.
func (b *Broker) Resume() {
	b.cluster.t.Helper()
	b.cluster.call("resume", b.NodeID)
}

// Restart starts the broker on its data, after a clean shutdown if it runs. It waits as Resume does.
func (b *Broker) Restart() {
	b.cluster.t.Helper()
	b.cluster.call("restart", b.NodeID)
}

func (c *Cluster) call(words ...any) reply {
	c.t.Helper()
	answer, err := c.supervisor.call(words...)
	check(c.t, err)
	return answer
}

// arguments are sorted, because they identify a shared cluster.
func (o Options) arguments() []string {
	if o.Brokers == 0 {
		o.Brokers = 3
	}
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	arguments := []string{
		fmt.Sprintf("--brokers=%d", o.Brokers),
		fmt.Sprintf("--start-timeout=%.0f", math.Ceil(o.Timeout.Seconds())),
	}
	for name, value := range o.Settings {
		arguments = append(arguments, "--override="+name+"="+value)
	}
	if o.Secure {
		arguments = append(arguments, "--secure")
	}
	if o.Apply != "" {
		arguments = append(arguments, "--apply="+o.Apply)
	}
	slices.Sort(arguments)
	return arguments
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("vltava: %v", err)
	}
}

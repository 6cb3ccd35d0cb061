// Run in order. The last two tests fail on purpose.
package orders

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	vltava "vltava.test/cluster"
)

var seen string

func shared(t *testing.T, topic string, partitions int) *vltava.Cluster {
	topics := map[string]int{topic: partitions}
	return vltava.Start(t, vltava.Options{Shared: true, Secure: true, Apply: "cluster.yaml", Topics: topics})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTheSingleRegistryURLSurvivesAPause(t *testing.T) {
	cluster := shared(t, "orders", 2)
	seen = cluster.BootstrapServers
	cluster.Brokers[0].Pause()
	request, err := http.NewRequest("GET", cluster.SingleRegistryURL+"/subjects", nil)
	must(t, err)
	request.SetBasicAuth(cluster.Login.Username, cluster.Login.Password)
	response, err := (&http.Transport{TLSClientConfig: cluster.TLSConfig()}).RoundTrip(request)
	must(t, err)
	if response.StatusCode != http.StatusOK {
		t.Error(response.Status)
	}
}

func TestTheNextTestGetsTheRecoveredCluster(t *testing.T) {
	cluster := shared(t, "payments", 3)
	if cluster.BootstrapServers != seen || strings.Count(cluster.Logs(), "(running) ---") != 3 {
		t.Fatal("it is another cluster, or has not recovered")
	}
	login := scram.Auth{User: cluster.Login.Username, Pass: cluster.Login.Password}.AsSha512Mechanism()
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.Addresses()...), kgo.DialTLSConfig(cluster.TLSConfig()),
		kgo.SASL(login), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	must(t, err)
	defer client.Close()
	for topic, last := range map[string]int32{"orders": 1, "payments": 2, "applied": 3} {
		must(t, client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Partition: last}).FirstErr())
	}
}

func TestFailsOnPurpose(t *testing.T) {
	vltava.Start(t, vltava.Options{Brokers: 1}).Brokers[0].Kill()
	t.Error("on purpose")
}

func TestFailsToStart(t *testing.T) {
	vltava.Start(t, vltava.Options{Settings: map[string]string{"vltava.unknown": "1"}})
}

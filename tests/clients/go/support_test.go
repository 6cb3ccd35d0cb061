package roundtrip

import (
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for ctx := deadline(t); !condition(); time.Sleep(20 * time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// known waits until every broker knows the topic. kafka-go and sarama give up on an unknown one.
func known(t *testing.T, topic string) string {
	t.Helper()
	for _, broker := range client(t).SeedBrokers() {
		eventually(t, "topic "+topic, func() bool {
			request := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
			response, err := request.RequestWith(deadline(t), broker)
			return err == nil && response.Topics[0].ErrorCode == 0
		})
	}
	return topic
}

func produce(t *testing.T, producer *kgo.Client, topic string, values ...string) {
	t.Helper()
	for _, value := range values {
		must(t, producer.ProduceSync(deadline(t), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
}

func values(records []*kgo.Record) (values []string) {
	for _, record := range records {
		values = append(values, string(record.Value))
	}
	return values
}

// Round trips with segmentio/kafka-go.
package roundtrip

import (
	"bytes"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
)

// kafkaGoRead reads partition 0 from its start or, as a member of a group, from the committed offset.
func kafkaGoRead(t *testing.T, topic, group string, count int) (messages []kafka.Message) {
	t.Helper()
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: bootstrap(), Topic: topic, GroupID: group, MaxWait: time.Second, JoinGroupBackoff: 100 * time.Millisecond,
	})
	defer reader.Close()
	for range count {
		message, err := reader.ReadMessage(deadline(t))
		must(t, err)
		messages = append(messages, message)
	}
	return messages
}

func TestKafkaGoRecordsComeBackByteForByte(t *testing.T) {
	t.Parallel()
	topic := known(t, create(t, "bytes", 1))
	var sent []kafka.Message
	for _, codec := range []kafka.Compression{0, kafka.Gzip, kafka.Snappy, kafka.Lz4, kafka.Zstd} {
		now := time.Now()
		messages := []kafka.Message{
			{Time: now, Key: []byte{0, 255}, Value: []byte("value"), Headers: []kafka.Header{{Key: "a", Value: []byte{0}}}},
			{Time: now, Key: []byte("tombstone")},
			{Time: now, Value: bytes.Repeat([]byte("Vltava – řeka "), 20_000)},
		}
		writer := kafka.Writer{
			Addr: kafka.TCP(bootstrap()...), Transport: &kafka.Transport{}, Topic: topic,
			Compression: codec, RequiredAcks: kafka.RequireAll, BatchSize: len(messages),
		}
		must(t, writer.WriteMessages(deadline(t), messages...))
		must(t, writer.Close())
		sent = append(sent, messages...)
	}
	for index, got := range kafkaGoRead(t, topic, "", len(sent)) {
		want := sent[index]
		equal(t, []any{got.Offset, got.Key, got.Value, got.Headers, got.Time.UnixMilli()},
			[]any{int64(index), want.Key, want.Value, want.Headers, want.Time.UnixMilli()})
	}
}

func TestKafkaGoGroupResumesAtItsCommit(t *testing.T) {
	t.Parallel()
	topic, group := known(t, create(t, "resumed", 1)), fresh("readers")
	produce(t, client(t), topic, "first", "second")
	for _, want := range []string{"first", "second"} {
		equal(t, string(kafkaGoRead(t, topic, group, 1)[0].Value), want)
	}
}

func TestKafkaGoAdminCalls(t *testing.T) {
	t.Parallel()
	admin, topic, ctx := kafka.Client{Addr: kafka.TCP(bootstrap()...)}, fresh("managed"), deadline(t)
	created, err := admin.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{
		Topic: topic, NumPartitions: 2, ReplicationFactor: 3,
		ConfigEntries: []kafka.ConfigEntry{{ConfigName: "retention.ms", ConfigValue: "123456789"}},
	}}})
	must(t, err)
	must(t, created.Errors[topic])
	partitions, err := kafka.LookupPartitions(ctx, "tcp", bootstrap()[0], known(t, topic))
	must(t, err)
	equal(t, len(partitions), 2)
	described, err := admin.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{
		Resources: []kafka.DescribeConfigRequestResource{
			{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: []string{"retention.ms"}},
		},
	})
	must(t, err)
	equal(t, described.Resources[0].ConfigEntries[0].ConfigValue, "123456789")
	deleted, err := admin.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: []string{topic}})
	must(t, err)
	must(t, deleted.Errors[topic])
}

package roundtrip

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// compactedOffsets are the offsets that remain in compactedTopic.
var compactedOffsets = []int64{0, 10, 11, 12}

// compactedTopic writes key A once and key B twelve times, two records to a segment, and waits for compaction. Each
// record has its own producer, so each removed record leaves an empty batch.
func compactedTopic(t *testing.T) string {
	t.Helper()
	topic, admin, ctx := fresh("compacted"), kadm.NewClient(client(t)), deadline(t)
	_, err := admin.CreateTopic(ctx, 1, 1, map[string]*string{
		"cleanup.policy":            new("compact"),
		"segment.bytes":             new("1048576"),
		"min.cleanable.dirty.ratio": new("0.01"),
		"min.insync.replicas":       new("1"),
	}, topic)
	must(t, err)
	send := func(key string, size int) {
		producer := client(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
		must(t, producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(key), Value: make([]byte, size)}).FirstErr())
	}
	send("A", 1)
	for range 12 {
		send("B", 400_000)
	}
	for {
		brokers, err := admin.DescribeAllLogDirs(ctx, kadm.TopicsSet{topic: {0: {}}})
		must(t, err)
		for _, dirs := range brokers {
			if size := dirs.Size(); 0 < size && size < 1_500_000 {
				return topic
			}
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func TestCompactedTopicIsReadToItsEnd(t *testing.T) {
	t.Parallel()
	topic := compactedTopic(t)
	t.Run("franz-go", func(t *testing.T) {
		var offsets []int64
		for _, record := range read(t, client(t, kgo.ConsumeTopics(topic)), len(compactedOffsets)) {
			offsets = append(offsets, record.Offset)
		}
		equal(t, offsets, compactedOffsets)
	})
	t.Run("kafka-go", func(t *testing.T) {
		for index, message := range kafkaGoRead(t, topic, "", len(compactedOffsets)) {
			equal(t, message.Offset, compactedOffsets[index])
		}
	})
	t.Run("sarama", func(t *testing.T) {
		for index, message := range saramaRead(t, saramaConfig(), topic, len(compactedOffsets)) {
			equal(t, message.Offset, compactedOffsets[index])
		}
	})
}

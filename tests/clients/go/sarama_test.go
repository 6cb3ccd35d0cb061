// Round trips with IBM/sarama.
package roundtrip

import (
	"bytes"
	"testing"
	"time"

	"github.com/IBM/sarama"
)

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Net.MaxOpenRequests = 1
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	return config
}

func saramaRead(t *testing.T, config *sarama.Config, topic string, count int) (messages []*sarama.ConsumerMessage) {
	t.Helper()
	consumer, err := sarama.NewConsumer(bootstrap(), config)
	must(t, err)
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	must(t, err)
	defer partition.Close()
	for range count {
		select {
		case message := <-partition.Messages():
			messages = append(messages, message)
		case <-deadline(t).Done():
			t.Fatalf("read %d of %d records", len(messages), count)
		}
	}
	return messages
}

// sarama chooses request versions by its configured Kafka version. 2.1 is the oldest that Kafka 4 supports.
func TestSaramaRecordsComeBackByteForByte(t *testing.T) {
	for _, version := range []sarama.KafkaVersion{sarama.V2_1_0_0, sarama.MaxVersion} {
		t.Run(version.String(), func(t *testing.T) {
			t.Parallel()
			topic, now := known(t, create(t, "bytes", 1)), time.Now()
			key, value := []byte{0, 255}, bytes.Repeat([]byte("Vltava – řeka "), 20_000)
			header := sarama.RecordHeader{Key: []byte("a"), Value: []byte{0}}
			codecs := []sarama.CompressionCodec{
				sarama.CompressionNone, sarama.CompressionGZIP, sarama.CompressionSnappy,
				sarama.CompressionLZ4, sarama.CompressionZSTD,
			}
			config := saramaConfig()
			config.Version = version
			for _, config.Producer.Compression = range codecs {
				producer, err := sarama.NewSyncProducer(bootstrap(), config)
				must(t, err)
				_, _, err = producer.SendMessage(&sarama.ProducerMessage{
					Topic: topic, Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(value),
					Headers: []sarama.RecordHeader{header}, Timestamp: now,
				})
				must(t, err)
				must(t, producer.Close())
			}
			for index, got := range saramaRead(t, config, topic, len(codecs)) {
				equal(t, []any{got.Offset, got.Key, got.Value, *got.Headers[0], got.Timestamp.UnixMilli()},
					[]any{int64(index), key, value, header, now.UnixMilli()})
			}
		})
	}
}

// oneRecordHandler commits the first record that it receives and ends the session.
type oneRecordHandler struct{ value string }

func (*oneRecordHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*oneRecordHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *oneRecordHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	if message, ok := <-claim.Messages(); ok {
		h.value = string(message.Value)
		session.MarkMessage(message, "")
		session.Commit()
	}
	return nil
}

func TestSaramaGroupResumesAtItsCommit(t *testing.T) {
	t.Parallel()
	topic, group := known(t, create(t, "resumed", 1)), fresh("readers")
	produce(t, client(t), topic, "first", "second")
	for _, want := range []string{"first", "second"} {
		member, err := sarama.NewConsumerGroup(bootstrap(), group, saramaConfig())
		must(t, err)
		var handler oneRecordHandler
		must(t, member.Consume(deadline(t), []string{topic}, &handler))
		must(t, member.Close())
		equal(t, handler.value, want)
	}
}

func TestSaramaAdminCalls(t *testing.T) {
	t.Parallel()
	admin, err := sarama.NewClusterAdmin(bootstrap(), saramaConfig())
	must(t, err)
	defer admin.Close()
	topic := fresh("managed")
	must(t, admin.CreateTopic(topic, &sarama.TopicDetail{
		NumPartitions: 1, ReplicationFactor: 3, ConfigEntries: map[string]*string{"retention.ms": new("123456789")},
	}, false))
	configs, err := admin.DescribeConfig(sarama.ConfigResource{
		Type: sarama.TopicResource, Name: known(t, topic), ConfigNames: []string{"retention.ms"},
	})
	must(t, err)
	equal(t, configs[0].Value, "123456789")
	must(t, admin.CreatePartitions(topic, 3, nil, false))
	eventually(t, "three partitions", func() bool {
		topics, err := admin.DescribeTopics([]string{topic})
		return err == nil && len(topics[0].Partitions) == 3
	})
	must(t, admin.DeleteTopic(topic))
}

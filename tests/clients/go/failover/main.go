// failover GROUP BOOTSTRAP TOPIC: like tests/performance/failover/python_client.py, with franz-go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	group, seeds, topic := os.Args[1], kgo.SeedBrokers(strings.Split(os.Args[2], ",")...), os.Args[3]
	consumer, err := kgo.NewClient(seeds, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
	check(err)
	producer, err := kgo.NewClient(seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(err)
	go func() {
		for {
			for _, record := range consumer.PollFetches(context.Background()).Records() {
				report("consumer", record)
			}
		}
	}()
	for {
		record := &kgo.Record{Topic: topic, Value: strconv.AppendInt(nil, time.Now().UnixMicro(), 10)}
		check(producer.ProduceSync(context.Background(), record).FirstErr())
		report("producer", record)
		time.Sleep(10 * time.Millisecond)
	}
}

func report(role string, record *kgo.Record) {
	fmt.Printf("%s %s %d\n", role, record.Value, time.Now().UnixMicro())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

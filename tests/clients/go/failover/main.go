// A producer and a consumer of franz-go. tests/performance/failover/clients.py describes the arguments and the output.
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
	name, seeds, topic := os.Args[1], kgo.SeedBrokers(strings.Split(os.Args[2], ",")...), os.Args[3]
	partitions, err := strconv.Atoi(os.Args[4])
	check(err)
	isSerial := os.Args[5] == "serial"
	producer, err := kgo.NewClient(append(parse(os.Args[6]), seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	check(err)
	consumer, err := kgo.NewClient(append(parse(os.Args[7]), seeds, kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic))...)
	check(err)
	go func() {
		for {
			for _, record := range consumer.PollFetches(context.Background()).Records() {
				report("consumer", record)
			}
		}
	}()
	for count := 0; ; count++ {
		partition := count % partitions
		value := fmt.Appendf(nil, "%s %d %d %d", name, partition, count/partitions, time.Now().UnixMicro())
		record := &kgo.Record{Topic: topic, Partition: int32(partition), Value: value}
		if isSerial {
			onDelivery(producer.ProduceSync(context.Background(), record).First())
		} else {
			producer.Produce(context.Background(), record, onDelivery)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func parse(settings string) (options []kgo.Opt) {
	for _, setting := range strings.Fields(settings) {
		name, value, _ := strings.Cut(setting, "=")
		duration, err := time.ParseDuration(value)
		check(err)
		option, isKnown := map[string]kgo.Opt{
			"DialTimeout":            kgo.DialTimeout(duration),
			"FetchMaxWait":           kgo.FetchMaxWait(duration),
			"MetadataMaxAge":         kgo.MetadataMaxAge(duration),
			"MetadataMinAge":         kgo.MetadataMinAge(duration),
			"ProduceRequestTimeout":  kgo.ProduceRequestTimeout(duration),
			"RequestTimeoutOverhead": kgo.RequestTimeoutOverhead(duration),
			"RetryBackoffFn":         kgo.RetryBackoffFn(func(int) time.Duration { return duration }),
		}[name]
		if !isKnown {
			log.Fatalf("unknown option %s", name)
		}
		options = append(options, option)
	}
	return options
}

func onDelivery(record *kgo.Record, err error) {
	check(err)
	report("producer", record)
}

func report(role string, record *kgo.Record) {
	fmt.Printf("%s %s %d\n", role, record.Value, time.Now().UnixMicro())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

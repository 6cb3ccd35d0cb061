package main

import (
	"bufio"
	"context"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

// runTouch writes one record to each partition for every line on standard input.
func runTouch(s settings) {
	producer := newProducer(s)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		touch(producer, s)
		report("touched", figures{})
	}
}

// touch writes one record without a key to each partition, and returns the records with their offsets.
func touch(producer *kgo.Client, s settings) []*kgo.Record {
	value := make([]byte, s.RecordBytes)
	records := make([]*kgo.Record, s.Partitions)
	for partition := range records {
		records[partition] = &kgo.Record{Partition: int32(partition), Value: value}
	}
	check(producer.ProduceSync(context.Background(), records...).FirstErr())
	return records
}

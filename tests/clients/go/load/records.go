package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// A key is the id of the stream and the sequence number of the record.
	keyBytes = 12
	// Values repeat after this many bytes, which is more than a batch or a compressor's window.
	valuePoolBytes = 2 << 20
)

// records makes and checks the records of one stream. Record n goes to partition n modulo the partition count.
type records struct {
	id         uint32
	partitions int64
	valueBytes int64
	values     []byte
	free       sync.Pool
}

func newRecords(s settings) *records {
	r := &records{id: rand.Uint32(), partitions: int64(s.Partitions), valueBytes: int64(s.RecordBytes - keyBytes)}
	r.free.New = func() any { return &kgo.Record{Key: make([]byte, keyBytes)} }
	// Half of every 64 bytes is random and half is zero.
	r.values = make([]byte, valuePoolBytes+s.RecordBytes)
	random := rand.NewChaCha8([32]byte{})
	for at := 0; at < valuePoolBytes; at += 64 {
		random.Read(r.values[at : at+32])
	}
	return r
}

func (r *records) value(sequence int64) []byte {
	return r.values[sequence*r.valueBytes%valuePoolBytes:][:r.valueBytes]
}

func (r *records) get(sequence int64, timestamp time.Time) *kgo.Record {
	record := r.free.Get().(*kgo.Record)
	binary.BigEndian.PutUint32(record.Key, r.id)
	binary.BigEndian.PutUint64(record.Key[4:], uint64(sequence))
	*record = kgo.Record{
		Key: record.Key, Value: r.value(sequence), Partition: int32(sequence % r.partitions), Timestamp: timestamp,
	}
	return record
}

// owns is false for a record of an earlier stream on the same topic.
func (r *records) owns(record *kgo.Record) bool {
	return len(record.Key) == keyBytes && binary.BigEndian.Uint32(record.Key) == r.id
}

// verify checks that a consumed record is the one that follows `count` others in its partition.
func (r *records) verify(record *kgo.Record, count int64) error {
	expected := count*r.partitions + int64(record.Partition)
	if sequenceOf(record) != expected {
		return fmt.Errorf("partition %d has record %d at offset %d, expected record %d",
			record.Partition, sequenceOf(record), record.Offset, expected)
	}
	if !bytes.Equal(record.Value, r.value(expected)) {
		return fmt.Errorf("partition %d has a changed value at offset %d", record.Partition, record.Offset)
	}
	return nil
}

func sequenceOf(record *kgo.Record) int64 {
	return int64(binary.BigEndian.Uint64(record.Key[4:]))
}

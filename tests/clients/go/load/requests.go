package main

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	produceVersion = 11
	// The default max.request.size of Java's producer.
	maxRequestBytes = 1 << 20

	// Positions in a record batch.
	lengthAt, afterLength = 8, 12
	crcAt, afterCRC       = 17, 21
	lastOffsetDeltaAt     = 23
	recordCountAt         = 57
	batchHeaderBytes      = 61
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// batch is an encoded record batch without a producer id, so a broker appends it each time that it is sent.
type batch struct {
	bytes []byte
	// keys has the position of each record's key, before compression.
	keys []int
}

// newBatch has as many records as fit into BatchBytes before compression, and at least one.
func newBatch(s settings) batch {
	var b batch
	var body []byte
	for source := newRecords(s); ; {
		index := len(b.keys)
		key := binary.BigEndian.AppendUint32(make([]byte, keyBytes-4), uint32(index))
		record := kmsg.Record{OffsetDelta: int32(index), Key: key, Value: source.value(int64(index))}
		// A length of zero takes one byte.
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		encoded := record.AppendTo(nil)
		if index > 0 && batchHeaderBytes+len(body)+len(encoded) > s.BatchBytes {
			break
		}
		b.keys = append(b.keys, batchHeaderBytes+len(body)+bytes.Index(encoded, key))
		body = append(body, encoded...)
	}
	now, count := time.Now().UnixMilli(), int32(len(b.keys))
	header := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1, Magic: 2, LastOffsetDelta: count - 1, FirstTimestamp: now, MaxTimestamp: now,
		ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: count, Records: body,
	}
	if s.LZ4 {
		compressor, err := kgo.DefaultCompressor(kgo.Lz4Compression())
		check(err)
		compressed, codec := compressor.Compress(new(bytes.Buffer), body)
		header.Records, header.Attributes = compressed, int16(codec)
	}
	header.Length = int32(batchHeaderBytes - afterLength + len(header.Records))
	b.bytes = header.AppendTo(nil)
	b.seal()
	return b
}

// renewKeys gives every second record a new key, so that compaction keeps half of the records.
func (b batch) renewKeys() {
	for index := 0; index < len(b.keys); index += 2 {
		binary.BigEndian.PutUint64(b.bytes[b.keys[index]:], rand.Uint64())
	}
	b.seal()
}

func (b batch) seal() {
	binary.BigEndian.PutUint32(b.bytes[crcAt:], crc32.Checksum(b.bytes[afterCRC:], castagnoli))
}

// request is an encoded Produce request with one batch for each of some partitions.
type request struct {
	frame   []byte
	batches int
}

// newRequests covers each partition once, with as few requests as Java's producer needs. A lone record has a request
// of its own.
func newRequests(s settings, b batch) []request {
	most := max(1, maxRequestBytes/len(b.bytes))
	if len(b.keys) == 1 {
		most = 1
	}
	var requests []request
	for first := 0; first < s.Partitions; first += most {
		topic := kmsg.ProduceRequestTopic{Topic: s.Topic}
		for partition := first; partition < min(first+most, s.Partitions); partition++ {
			topic.Partitions = append(topic.Partitions,
				kmsg.ProduceRequestTopicPartition{Partition: int32(partition), Records: b.bytes})
		}
		requests = append(requests, request{batches: len(topic.Partitions), frame: encode(&kmsg.ProduceRequest{
			Version: produceVersion, Acks: -1, TimeoutMillis: int32(s.RequestTimeoutSeconds * 1000),
			Topics: []kmsg.ProduceRequestTopic{topic},
		})})
	}
	return requests
}

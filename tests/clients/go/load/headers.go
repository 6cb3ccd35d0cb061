package main

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const fetchVersion = 12

// headerReader consumes a topic from its start, and decodes only the batches' headers. Its limits are those of Java's
// consumer, and it has no fetch session.
type headerReader struct {
	connection *connection
	request    *kmsg.FetchRequest
	response   kmsg.FetchResponse
	// offsets has the next offset of each partition.
	offsets []atomic.Int64
}

func newHeaderReader(s settings, topic string) *headerReader {
	request := kmsg.NewPtrFetchRequest()
	request.Version, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = fetchVersion, 500, 1, 50<<20
	request.Topics = []kmsg.FetchRequestTopic{{Topic: topic}}
	for index := range s.Partitions {
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.Partition, partition.PartitionMaxBytes = int32(index), 1<<20
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, partition)
	}
	return &headerReader{connect(s), request, kmsg.FetchResponse{Version: fetchVersion}, make([]atomic.Int64, s.Partitions)}
}

// fetch fails unless each batch follows the previous one, and has a record for each of its offsets.
func (r *headerReader) fetch() {
	for index := range r.offsets {
		r.request.Topics[0].Partitions[index].FetchOffset = r.offsets[index].Load()
	}
	r.connection.send(encode(r.request))
	r.connection.receive(&r.response)
	check(kerr.ErrorForCode(r.response.ErrorCode))
	for _, topic := range r.response.Topics {
		for _, partition := range topic.Partitions {
			check(kerr.ErrorForCode(partition.ErrorCode))
			offset := &r.offsets[partition.Partition]
			next, err := skipBatches(partition.RecordBatches, offset.Load())
			check(err)
			offset.Store(next)
		}
	}
}

// skipBatches returns the offset after the last whole batch.
func skipBatches(batches []byte, offset int64) (int64, error) {
	for len(batches) >= batchHeaderBytes {
		field := func(at int) int64 { return int64(binary.BigEndian.Uint32(batches[at:])) }
		size := afterLength + field(lengthAt)
		if size > int64(len(batches)) {
			break
		}
		base, count := int64(binary.BigEndian.Uint64(batches)), field(recordCountAt)
		if base != offset || count != field(lastOffsetDeltaAt)+1 || size < batchHeaderBytes {
			return 0, fmt.Errorf("expected offset %d, got a batch of %d records and %d bytes at %d", offset, count, size, base)
		}
		offset, batches = offset+count, batches[size:]
	}
	return offset, nil
}

func sum(counters []atomic.Int64) (total int64) {
	for index := range counters {
		total += counters[index].Load()
	}
	return total
}

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The default max.in.flight.requests.per.connection of Java's producer.
const requestsInFlight = 5

// resender is the cheap client. It sends the same encoded requests again and again, to a topic that was empty.
type resender struct {
	settings
	batchBytes, batchRecords int64
	sentBytes                atomic.Int64
	// acknowledged counts the records of each partition.
	acknowledged []atomic.Int64
}

// runResend reports "start" and "end" around the measured time, and then "result".
func runResend(s settings) {
	if s.Connections < 1 || s.Rate != 0 || (s.RenewKeys && s.LZ4) {
		check(errors.New("resend needs connections, has no rate, and cannot renew compressed keys"))
	}
	b := newBatch(s)
	r := &resender{settings: s, batchBytes: int64(len(b.bytes)), batchRecords: int64(len(b.keys)),
		acknowledged: make([]atomic.Int64, s.Partitions)}
	awaitLeader(s)
	consumer := newHeaderReader(s, s.Topic)
	go func() {
		for {
			consumer.fetch()
		}
	}()
	producing, finish := context.WithCancel(context.Background())
	var producers sync.WaitGroup
	for index := range s.Connections {
		producers.Go(func() {
			r.produce(producing, index)
			finish()
		})
	}

	time.Sleep(duration(s.WarmUpSeconds))
	began, acknowledged, consumed := time.Now(), sum(r.acknowledged), sum(consumer.offsets)
	report("start", figures{})
	select {
	case <-producing.Done():
	case <-time.After(duration(s.Seconds)):
	}
	seconds := time.Since(began).Seconds()
	acknowledged, consumed = sum(r.acknowledged)-acknowledged, sum(consumer.offsets)-consumed
	finish()
	report("end", figures{})

	producers.Wait()
	r.awaitConsumer(consumer)
	if acknowledged == 0 {
		check(errors.New("no record was acknowledged in the measured time"))
	}
	report("result", figures{
		"seconds": seconds, "records": acknowledged, "records_per_second": float64(acknowledged) / seconds,
		"consumed_per_second": float64(consumed) / seconds, "batches": acknowledged / r.batchRecords,
		"mean_batch_bytes": r.batchBytes, "drained": true, "records_sent": sum(r.acknowledged),
		"bytes_sent": r.sentBytes.Load(),
	})
}

// awaitLeader returns once the broker serves all partitions, which can be later than its metadata has them.
func awaitLeader(s settings) {
	probe := newHeaderReader(s, s.Topic)
	defer probe.connection.socket.Close()
	probe.request.MaxWaitMillis = 0
	for ; ; time.Sleep(10 * time.Millisecond) {
		probe.connection.send(encode(probe.request))
		probe.connection.receive(&probe.response)
		served := 0
		for _, topic := range probe.response.Topics {
			for _, partition := range topic.Partitions {
				if err := kerr.ErrorForCode(partition.ErrorCode); err == nil {
					served++
				} else if !kerr.IsRetriable(err) {
					check(err)
				}
			}
		}
		if served == s.Partitions {
			return
		}
	}
}

// produce keeps one connection full until `ctx` ends or MaxBytes are sent, and then waits for its responses.
func (r *resender) produce(ctx context.Context, turn int) {
	c, b := connect(r.settings), newBatch(r.settings)
	requests, response := newRequests(r.settings, b), kmsg.ProduceResponse{Version: produceVersion}
	for inFlight := 0; ; inFlight-- {
		for ; inFlight < requestsInFlight && ctx.Err() == nil && r.sentBytes.Load() < r.MaxBytes; inFlight++ {
			if turn++; r.RenewKeys && turn%len(requests) == 0 {
				b.renewKeys()
				requests = newRequests(r.settings, b)
			}
			next := requests[turn%len(requests)]
			r.sentBytes.Add(int64(next.batches) * r.batchBytes)
			c.send(next.frame)
		}
		if inFlight == 0 {
			return
		}
		c.receive(&response)
		for _, topic := range response.Topics {
			for _, partition := range topic.Partitions {
				check(kerr.ErrorForCode(partition.ErrorCode))
				r.acknowledged[partition.Partition].Add(r.batchRecords)
			}
		}
	}
}

// awaitConsumer fails unless all records were acknowledged, and the consumer gets exactly those.
func (r *resender) awaitConsumer(consumer *headerReader) {
	if sent := r.sentBytes.Load() / r.batchBytes * r.batchRecords; sent != sum(r.acknowledged) {
		check(fmt.Errorf("%d records were sent and %d acknowledged", sent, sum(r.acknowledged)))
	}
	deadline := time.Now().Add(consumerTimeout)
	for partition := range r.acknowledged {
		expected, consumed := r.acknowledged[partition].Load(), &consumer.offsets[partition]
		for consumed.Load() < expected && time.Now().Before(deadline) {
			time.Sleep(5 * time.Millisecond)
		}
		if consumed.Load() != expected {
			check(fmt.Errorf("partition %d: %d records were acknowledged and %d consumed", partition, expected, consumed.Load()))
		}
	}
}

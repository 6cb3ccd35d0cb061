package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// readBacklog reads the backlog topic from its start until it has all records or `ctx` ends. It returns MB/s.
func readBacklog(ctx context.Context, s settings) float64 {
	consumer := newClient(s, kgo.ConsumeTopics(s.BacklogTopic))
	defer consumer.Close()
	began := time.Now()
	var count int64
	for count < s.BacklogRecords {
		fetches := consumer.PollFetches(ctx)
		if ctx.Err() != nil {
			break
		}
		check(fetches.Err())
		count += int64(fetches.NumRecords())
	}
	return float64(count) * float64(s.RecordBytes) / 1e6 / time.Since(began).Seconds()
}

// readBacklogHeaders is readBacklog with several cheap consumers, each of which reads everything. It returns their
// total MB/s.
func readBacklogHeaders(ctx context.Context, s settings) float64 {
	began := time.Now()
	var count atomic.Int64
	var readers sync.WaitGroup
	for range s.BacklogReaders {
		readers.Go(func() {
			reader := newHeaderReader(s, s.BacklogTopic)
			for ctx.Err() == nil && sum(reader.offsets) < s.BacklogRecords {
				reader.fetch()
			}
			count.Add(sum(reader.offsets))
		})
	}
	readers.Wait()
	return float64(count.Load()) * float64(s.RecordBytes) / 1e6 / time.Since(began).Seconds()
}

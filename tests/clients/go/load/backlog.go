package main

import (
	"context"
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

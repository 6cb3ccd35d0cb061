// Command load is the client of `just bench cluster`; see tests/performance/cluster.
//
// It takes one argument, a JSON object with the fields of settings, and reports in lines of JSON on standard output.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type settings struct {
	// Command is "stream", "resend" or "touch".
	Command    string `json:"command"`
	Brokers    string `json:"brokers"`
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"`
	// Rate is in records per second. Zero means as fast as the brokers accept them.
	Rate        int  `json:"rate"`
	RecordBytes int  `json:"record_bytes"`
	BatchBytes  int  `json:"batch_bytes"`
	LZ4         bool `json:"lz4"`
	// A stream ends early once it has produced MaxBytes.
	MaxBytes      int64   `json:"max_bytes"`
	WarmUpSeconds float64 `json:"warm_up_seconds"`
	Seconds       float64 `json:"seconds"`
	// If MaxLagBytes is set, the producer waits while it is this far ahead of the consumer.
	MaxLagBytes int64 `json:"max_lag_bytes"`
	// DrainSeconds bounds the wait for outstanding records at the end of a stream.
	DrainSeconds          float64 `json:"drain_seconds"`
	RequestTimeoutSeconds float64 `json:"request_timeout_seconds"`
	// The program ends with an error after TimeoutSeconds, whatever it is doing.
	TimeoutSeconds float64 `json:"timeout_seconds"`
	// If BacklogTopic is set, a second consumer reads it from the start, and the stream ends after BacklogRecords.
	BacklogTopic   string `json:"backlog_topic"`
	BacklogRecords int64  `json:"backlog_records"`
	// If BacklogReaders is set, that many cheap consumers replace the second consumer.
	BacklogReaders int `json:"backlog_readers"`
	// Connections and RenewKeys apply to "resend".
	Connections int  `json:"connections"`
	RenewKeys   bool `json:"renew_keys"`
}

type figures map[string]any

func main() {
	// Spend memory to save processor time, which the brokers need.
	debug.SetGCPercent(400)
	if len(os.Args) != 2 {
		check(errors.New("expected one argument, the settings as JSON"))
	}
	var s settings
	decoder := json.NewDecoder(strings.NewReader(os.Args[1]))
	decoder.DisallowUnknownFields()
	check(decoder.Decode(&s))
	if s.Brokers == "" || s.Partitions < 1 || s.Rate < 0 || s.RecordBytes < keyBytes || s.RecordBytes > s.BatchBytes {
		check(errors.New("brokers, partitions, rate, record_bytes or batch_bytes is missing or out of range"))
	}
	time.AfterFunc(duration(s.TimeoutSeconds), func() {
		check(fmt.Errorf("not finished after %.0f s", s.TimeoutSeconds))
	})
	switch s.Command {
	case "stream":
		runStream(s)
	case "resend":
		runResend(s)
	case "touch":
		runTouch(s)
	default:
		check(fmt.Errorf("unknown command %q", s.Command))
	}
}

// newClient retries quickly, so that a pause shows the brokers' failover and not the client's backoff.
func newClient(s settings, options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(s.Brokers, ",")...),
		kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(duration(s.RequestTimeoutSeconds/2)),
		kgo.ProduceRequestTimeout(duration(s.RequestTimeoutSeconds/2)),
		kgo.FetchMaxWait(500*time.Millisecond),
	)...)
	check(err)
	return client
}

// newProducer returns an idempotent producer with acks=all.
func newProducer(s settings, options ...kgo.Opt) *kgo.Client {
	codec, linger := kgo.NoCompression(), time.Duration(0)
	if s.LZ4 {
		codec = kgo.Lz4Compression()
	}
	if s.Command == "stream" && s.Rate == 0 {
		linger = 50 * time.Millisecond
	}
	return newClient(s, append(options,
		kgo.DefaultProduceTopic(s.Topic),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codec),
		kgo.ProducerBatchMaxBytes(int32(s.BatchBytes)),
		kgo.ProducerLinger(linger),
		kgo.MaxBufferedRecords(min(50_000, min(32<<20, 128*s.BatchBytes)/s.RecordBytes)),
		kgo.UnknownTopicRetries(-1),
		kgo.StopProducerOnDataLossDetected(),
	)...)
}

func report(event string, values figures) {
	check(json.NewEncoder(os.Stdout).Encode(figures{"event": event, "figures": values}))
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second))
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// consumerTimeout bounds the wait for the consumer at the end of a load.
const consumerTimeout = 15 * time.Second

// stream is one producer and one consumer on the tail of a topic. Times are relative to `began`.
type stream struct {
	settings
	records  *records
	schedule schedule
	began    time.Time
	// limit is how many records the producer sends. It is lowered at the end of the measured time.
	limit atomic.Int64

	batches, batchBytes atomic.Int64

	acknowledged, consumed progress
}

// progress is how far the acknowledgements or the consumer have come.
type progress struct {
	sync.Mutex
	total       int64
	byPartition []int64
	// arrivals is indexed by sequence number. It is empty without a fixed rate.
	arrivals []time.Duration
}

// mark is the state of a stream at one end of the measured time.
type mark struct {
	at                                          time.Duration
	acknowledged, consumed, batches, batchBytes int64
}

// runStream reports "start" and "end" around the measured time, and then "result".
func runStream(s settings) {
	st := &stream{settings: s, records: newRecords(s), schedule: schedule{int64(s.Rate)}}
	limit := s.MaxBytes / int64(s.RecordBytes)
	if s.Rate > 0 {
		limit = min(limit, st.schedule.dueBefore(duration(s.WarmUpSeconds+s.Seconds)))
	}
	for _, p := range []*progress{&st.acknowledged, &st.consumed} {
		p.byPartition = make([]int64, s.Partitions)
		if s.Rate > 0 {
			p.arrivals = make([]time.Duration, limit)
		}
	}
	st.limit.Store(limit)
	producer := newProducer(s, kgo.WithHooks(st))
	consumer := tailConsumer(s, touch(producer, s))

	st.began = time.Now()
	producing, finish := context.WithCancel(context.Background())
	var sent int64
	var producerDone sync.WaitGroup
	producerDone.Go(func() {
		sent = st.produce(producer)
		finish()
	})
	go st.consume(consumer)

	time.Sleep(duration(s.WarmUpSeconds))
	first := st.mark()
	report("start", figures{})
	measuring, cancel := context.WithTimeout(producing, duration(s.Seconds))
	defer cancel()
	result := figures{}
	switch {
	case s.BacklogTopic == "":
		<-measuring.Done()
	case s.BacklogReaders > 0:
		result["catch_up_mb_per_second"] = readBacklogHeaders(measuring, s)
	default:
		result["catch_up_mb_per_second"] = readBacklog(measuring, s)
	}
	last := st.mark()
	if s.Rate > 0 {
		st.limit.Store(min(limit, st.schedule.dueBefore(last.at)))
	} else {
		st.limit.Store(0)
	}
	report("end", figures{})

	drained := st.drain(producer, &producerDone)
	st.awaitConsumer()
	st.summarize(result, first, last, drained)
	if drained {
		result["records_sent"] = sent
		result["bytes_sent"] = st.batchBytes.Load() + st.batches.Load()*batchHeaderBytes
	}
	report("result", result)
}

// tailConsumer returns a consumer that has read the given records, one of each partition.
func tailConsumer(s settings, newest []*kgo.Record) *kgo.Client {
	offsets := map[int32]kgo.Offset{}
	for _, record := range newest {
		offsets[record.Partition] = kgo.NewOffset().At(record.Offset)
	}
	consumer := newClient(s, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{s.Topic: offsets}))
	for seen := map[int32]bool{}; len(seen) < s.Partitions; {
		fetches := consumer.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { seen[record.Partition] = true })
	}
	return consumer
}

// produce returns how many records it sent. It blocks while the client's buffer is full.
func (st *stream) produce(producer *kgo.Client) (sent int64) {
	timer, now, onAcknowledged := newTimer(), time.Now(), st.onAcknowledged
	for ; sent < st.limit.Load(); sent++ {
		if st.Rate > 0 && st.schedule.due(sent) > now.Sub(st.began) {
			timer.sleep(st.schedule.due(sent) - time.Since(st.began))
			now = time.Now()
		} else if sent%256 == 0 {
			st.limitLag(sent)
			now = time.Now()
		}
		producer.Produce(context.Background(), st.records.get(sent, now), onAcknowledged)
	}
	return sent
}

// limitLag keeps retention from deleting records that the consumer has not read.
func (st *stream) limitLag(sent int64) {
	for st.MaxLagBytes > 0 && (sent-st.consumed.count())*int64(st.RecordBytes) > st.MaxLagBytes {
		time.Sleep(time.Millisecond)
	}
}

func (st *stream) onAcknowledged(record *kgo.Record, err error) {
	check(err)
	var now time.Duration
	if st.Rate > 0 {
		now = time.Since(st.began)
	}
	st.acknowledged.Lock()
	st.acknowledged.add(record, now)
	st.acknowledged.Unlock()
	st.records.free.Put(record)
}

// OnProduceBatchWritten implements kgo.HookProduceBatchWritten.
func (st *stream) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.ProduceBatchMetrics) {
	st.batches.Add(1)
	st.batchBytes.Add(int64(batch.CompressedBytes))
}

func (st *stream) consume(consumer *kgo.Client) {
	for {
		fetches := consumer.PollFetches(context.Background())
		now := time.Since(st.began)
		check(fetches.Err())
		st.consumed.Lock()
		fetches.EachRecord(func(record *kgo.Record) {
			if st.records.owns(record) {
				check(st.records.verify(record, st.consumed.byPartition[record.Partition]))
				st.consumed.add(record, now)
			}
		})
		st.consumed.Unlock()
	}
}

// drain waits for the outstanding acknowledgements, and returns whether all came in time.
func (st *stream) drain(producer *kgo.Client, producerDone *sync.WaitGroup) bool {
	flushed := make(chan error, 1)
	go func() {
		producerDone.Wait()
		flushed <- producer.Flush(context.Background())
	}()
	select {
	case err := <-flushed:
		check(err)
		return true
	case <-time.After(duration(st.DrainSeconds)):
		return false
	}
}

// awaitConsumer fails unless the consumer gets every record that has been acknowledged so far.
func (st *stream) awaitConsumer() {
	acknowledged := st.acknowledged.counts()
	for deadline := time.Now().Add(consumerTimeout); ; time.Sleep(5 * time.Millisecond) {
		var missing int64
		for partition, consumed := range st.consumed.counts() {
			missing += max(0, acknowledged[partition]-consumed)
		}
		if missing == 0 {
			return
		}
		if time.Now().After(deadline) {
			check(fmt.Errorf("the consumer lacks %d acknowledged records after %v", missing, consumerTimeout))
		}
	}
}

func (st *stream) mark() mark {
	return mark{time.Since(st.began), st.acknowledged.count(), st.consumed.count(), st.batches.Load(), st.batchBytes.Load()}
}

func (st *stream) summarize(result figures, first, last mark, drained bool) {
	seconds := (last.at - first.at).Seconds()
	result["seconds"] = seconds
	result["records"] = last.acknowledged - first.acknowledged
	result["records_per_second"] = float64(last.acknowledged-first.acknowledged) / seconds
	result["consumed_per_second"] = float64(last.consumed-first.consumed) / seconds
	result["batches"] = last.batches - first.batches
	result["mean_batch_bytes"] = (last.batchBytes - first.batchBytes) / max(1, last.batches-first.batches)
	result["drained"] = drained
	if st.Rate == 0 {
		if last.acknowledged == first.acknowledged {
			check(errors.New("no record was acknowledged in the measured time"))
		}
		return
	}
	start, end := st.schedule.dueBefore(first.at), st.limit.Load()
	if end <= start {
		check(errors.New("no record was due in the measured time"))
	}
	// The consumer got under nine tenths of the rate, or ended more than a second behind.
	result["falls_behind"] = (last.consumed-first.consumed)*10 < (end-start)*9 || end-last.consumed > int64(st.Rate)
	now := time.Since(st.began)
	for prefix, p := range map[string]*progress{"ack_": &st.acknowledged, "": &st.consumed} {
		p.Lock()
		result[prefix+"p50_ms"], result[prefix+"p99_ms"], result[prefix+"max_ms"] =
			st.schedule.latencies(p.arrivals, start, end, now)
		p.Unlock()
	}
}

// add needs the lock.
func (p *progress) add(record *kgo.Record, now time.Duration) {
	p.total++
	p.byPartition[record.Partition]++
	if len(p.arrivals) > 0 {
		p.arrivals[sequenceOf(record)] = now
	}
}

func (p *progress) count() int64 {
	p.Lock()
	defer p.Unlock()
	return p.total
}

func (p *progress) counts() []int64 {
	p.Lock()
	defer p.Unlock()
	return append([]int64(nil), p.byPartition...)
}

package main

import (
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// schedule says when the records of a fixed rate are due. Above 1,000 a second, several are due each millisecond.
type schedule struct{ rate int64 }

func (s schedule) due(sequence int64) time.Duration {
	return time.Duration(sequence*1000/s.rate) * time.Millisecond
}

// dueBefore counts the records that are due before a time.
func (s schedule) dueBefore(at time.Duration) int64 {
	milliseconds := int64((at + time.Millisecond - 1) / time.Millisecond)
	return (milliseconds*s.rate + 999) / 1000
}

// latencies returns the p50, p99 and maximum in milliseconds of the records from `first` to `end`.
// A record that never arrived counts as arriving at `now`.
func (s schedule) latencies(arrivals []time.Duration, first, end int64, now time.Duration) (p50, p99, longest float64) {
	sorted := make([]float64, 0, end-first)
	for sequence := first; sequence < end; sequence++ {
		arrival := arrivals[sequence]
		if arrival == 0 {
			arrival = now
		}
		sorted = append(sorted, (arrival-s.due(sequence)).Seconds()*1000)
	}
	slices.Sort(sorted)
	quantile := func(q float64) float64 { return sorted[int(math.Ceil(q*float64(len(sorted))))-1] }
	return quantile(0.5), quantile(0.99), quantile(1)
}

// timer sleeps on a timerfd. time.Sleep can be a millisecond late, which would count as the brokers' latency.
type timer struct {
	descriptor int
	file       *os.File
}

func newTimer() timer {
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK)
	check(err)
	return timer{descriptor, os.NewFile(uintptr(descriptor), "timer")}
}

func (t timer) sleep(length time.Duration) {
	if length <= 0 {
		return
	}
	check(unix.TimerfdSettime(t.descriptor, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(length))}, nil))
	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	check(err)
}

// Transactions with franz-go, which uses transaction version 2 (KIP-890).
package roundtrip

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func expectValues(t *testing.T, topic string, isolation kgo.IsolationLevel, want ...string) {
	t.Helper()
	consumer := client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(isolation))
	equal(t, values(read(t, consumer, len(want))), want)
}

func TestTransactionsCommitAndAbortAcrossTopics(t *testing.T) {
	t.Parallel()
	topics := []string{known(t, create(t, "left", 1)), known(t, create(t, "right", 1))}
	producer := client(t, kgo.TransactionalID(fresh("writer")))
	for _, value := range []string{"first", "aborted", "last"} {
		must(t, producer.BeginTransaction())
		for _, topic := range topics {
			produce(t, producer, topic, value)
		}
		must(t, producer.EndTransaction(deadline(t), value != "aborted"))
	}
	for _, topic := range topics {
		expectValues(t, topic, kgo.ReadCommitted(), "first", "last")
		expectValues(t, topic, kgo.ReadUncommitted(), "first", "aborted", "last")
	}
}

func TestTransactionOfAFencedProducerIsAborted(t *testing.T) {
	t.Parallel()
	topic, id := known(t, create(t, "fenced", 1)), kgo.TransactionalID(fresh("writer"))
	zombie, successor := client(t, id), client(t, id)
	must(t, zombie.BeginTransaction())
	produce(t, zombie, topic, "zombie")
	must(t, successor.BeginTransaction())
	produce(t, successor, topic, "successor")
	if err := zombie.EndTransaction(deadline(t), kgo.TryCommit); !errors.Is(err, kerr.ProducerFenced) {
		t.Fatalf("the zombie's commit returned %v", err)
	}
	must(t, successor.EndTransaction(deadline(t), kgo.TryCommit))
	expectValues(t, topic, kgo.ReadCommitted(), "successor")
}

func TestTransactionsConsumeTransformProduce(t *testing.T) {
	for protocol, options := range map[string][]kgo.Opt{"classic": nil, "consumer": {kgo.ServerSideBalancer()}} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			input, output, group := known(t, create(t, "input", 1)), known(t, create(t, "output", 1)), fresh("processors")
			produce(t, client(t), input, "a", "b", "c")
			session, err := kgo.NewGroupTransactSession(append(options, kgo.SeedBrokers(bootstrap()...),
				kgo.TransactionalID(group), kgo.ConsumerGroup(group), kgo.ConsumeTopics(input),
				kgo.FetchMaxWait(200*time.Millisecond))...)
			must(t, err)
			defer session.Close()
			for _, commit := range []bool{true, false, true, true} {
				fetches := session.PollRecords(deadline(t), 1)
				must(t, fetches.Err())
				must(t, session.Begin())
				produce(t, session.Client(), output, strings.ToUpper(values(fetches.Records())[0]))
				committed, err := session.End(deadline(t), kgo.TransactionEndTry(commit))
				must(t, err)
				equal(t, committed, commit)
			}
			expectValues(t, output, kgo.ReadCommitted(), "A", "B", "C")
			// The client falls back to the classic protocol in silence.
			listed, err := kadm.NewClient(session.Client()).ListGroupsByType(deadline(t), []string{protocol})
			must(t, err)
			equal(t, listed[group].Group, group)
			eventually(t, "the committed offset", func() bool {
				offsets, err := kadm.NewClient(session.Client()).FetchOffsets(deadline(t), group)
				return err == nil && offsets[input][0].At == 3
			})
		})
	}
}

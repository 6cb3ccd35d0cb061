// Share groups (KIP-932) with franz-go.
package roundtrip

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestShareGroupMembersAcknowledgeRecordsOfOnePartition(t *testing.T) {
	t.Parallel()
	topic, group := known(t, create(t, "jobs", 1)), fresh("workers")
	producer := client(t)
	admin := kadm.NewClient(producer)
	var start kadm.Offsets
	start.AddOffset(topic, 0, 0, -1)
	// franz-go does not repeat this request after an error.
	eventually(t, "the group's offsets", func() bool {
		altered, err := admin.AlterShareGroupOffsets(deadline(t), group, start)
		return err == nil && altered.Ok()
	})
	member := func() *kgo.Client {
		return client(t, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(200*time.Millisecond),
			kgo.ShareMaxRecords(3), kgo.ShareMaxRecordsStrict(),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
				if !results.Ok() {
					t.Error(results.Error())
				}
			}))
	}
	produce(t, producer, topic, "accepted", "released", "rejected", "later")

	first := member()
	held := read(t, first, 3)
	equal(t, values(held), []string{"accepted", "released", "rejected"})
	first.MarkAcks(kgo.AckRenew, held...)
	must(t, first.FlushAcks(deadline(t)))
	for index, status := range []kgo.AckStatus{kgo.AckAccept, kgo.AckRelease, kgo.AckReject} {
		held[index].Ack(status)
	}
	must(t, first.FlushAcks(deadline(t)))
	first.Close()

	second := member()
	rest := read(t, second, 2)
	slices.SortFunc(rest, func(a, b *kgo.Record) int { return int(a.Offset - b.Offset) })
	equal(t, values(rest), []string{"released", "later"})
	// The first member may have fetched the record once more before it closed.
	equal(t, rest[0].DeliveryCount() >= 2, true)
	second.MarkAcks(kgo.AckAccept, rest...)
	must(t, second.FlushAcks(deadline(t)))

	described, err := admin.DescribeShareGroups(deadline(t), group)
	must(t, err)
	equal(t, len(described[group].Members), 1)
	offsets, err := admin.DescribeShareGroupOffsets(deadline(t), group)
	must(t, err)
	offset, _ := offsets[group].Offsets.Lookup(topic, 0)
	equal(t, []int64{offset.StartOffset, offset.Lag}, []int64{4, 0})
}

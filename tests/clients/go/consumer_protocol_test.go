// KIP-848 groups with franz-go.
package roundtrip

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestConsumerProtocolSharesPartitionsAndResumes(t *testing.T) {
	t.Parallel()
	topic, group := known(t, create(t, "shared", 2)), fresh("sharers")
	producer := client(t, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	member := func() *kgo.Client {
		return client(t, kgo.ServerSideBalancer(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
			kgo.DisableAutoCommit(), kgo.FetchMaxWait(200*time.Millisecond))
	}
	produce(t, producer, topic, "old", "old")
	first := member()
	read(t, first, 2)
	must(t, first.CommitUncommittedOffsets(deadline(t)))
	second := member()
	// ConsumerGroupDescribe fails for a classic group, so a fallback by the client would be noticed.
	eventually(t, "one partition for each member", func() bool {
		described, err := kadm.NewClient(producer).DescribeConsumerGroups(deadline(t), group)
		must(t, err)
		must(t, described.Error())
		members := described[group].Members
		return len(members) == 2 && len(members[0].Assignment[topic]) == 1 && len(members[1].Assignment[topic]) == 1
	})
	first.Close()
	produce(t, producer, topic, "new", "new")
	equal(t, values(read(t, second, 2)), []string{"new", "new"})
}

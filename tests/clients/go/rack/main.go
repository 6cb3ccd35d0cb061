// Command rack prints the values of a topic, which it reads with franz-go. Its arguments are the brokers, the topic and
// the consumer's rack.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	seeds := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	consumer, err := kgo.NewClient(seeds, kgo.ConsumeTopics(os.Args[2]), kgo.Rack(os.Args[3]))
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := consumer.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		for _, record := range fetches.Records() {
			fmt.Println(string(record.Value))
		}
	}
}

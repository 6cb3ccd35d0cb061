// Starts a container for each scenario on standard input. See drivers.py for the protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/testcontainers/testcontainers-go/network"
)

func main() {
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		if err := run(context.Background(), input.Text(), input); err != nil {
			log.Fatal(err)
		}
	}
}

func run(ctx context.Context, scenario string, input *bufio.Scanner) (err error) {
	var options []testcontainers.ContainerCustomizer
	switch scenario {
	case "default":
	case "cluster-id":
		options = append(options, kafka.WithClusterID("test-cluster"))
	case "network":
		shared, failure := network.New(ctx)
		if failure != nil {
			return failure
		}
		defer func() { err = errors.Join(err, shared.Remove(ctx)) }()
		options = append(options, network.WithNetwork([]string{"kafka"}, shared))
	default:
		return fmt.Errorf("unknown scenario %q", scenario)
	}
	container, err := kafka.Run(ctx, "vltava-shell:8.0.0", options...)
	defer func() {
		err = errors.Join(err, testcontainers.TerminateContainer(container, testcontainers.StopTimeout(0)))
	}()
	if err != nil {
		return err
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	fmt.Println(container.GetContainerID(), brokers[0])
	input.Scan()
	return nil
}

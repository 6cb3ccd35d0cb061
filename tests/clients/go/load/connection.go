package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// A correlation id and an empty list of tagged fields.
	responseHeaderBytes = 5
	maxResponseBytes    = 128 << 20
)

// connection exchanges requests of flexible versions with the first broker, which must lead all partitions.
type connection struct {
	socket net.Conn
	reader *bufio.Reader
	frame  []byte
}

func connect(s settings) *connection {
	address, _, _ := strings.Cut(s.Brokers, ",")
	socket, err := net.Dial("tcp", address)
	check(err)
	return &connection{socket: socket, reader: bufio.NewReader(socket)}
}

func encode(request kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("load")).AppendRequest(nil, request, 0)
}

func (c *connection) send(frame []byte) {
	_, err := c.socket.Write(frame)
	check(err)
}

// receive decodes the next response, which is valid until the next call.
func (c *connection) receive(response kmsg.Response) {
	var prefix [4]byte
	_, err := io.ReadFull(c.reader, prefix[:])
	check(err)
	size := int(binary.BigEndian.Uint32(prefix[:]))
	if size < responseHeaderBytes || size > maxResponseBytes {
		check(fmt.Errorf("a response has %d bytes", size))
	}
	c.frame = slices.Grow(c.frame[:0], size)[:size]
	_, err = io.ReadFull(c.reader, c.frame)
	check(err)
	check(response.ReadFrom(c.frame[responseHeaderBytes:]))
}

// franz-go's registry client and Serde, for test_serializers.py: one JSON request and one response per line.
//
// Each codec is built from the text that the registry returns.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	Number   int `json:"number" avro:"number"`
	Customer struct {
		Name string `json:"name" avro:"name"`
	} `json:"customer" avro:"customer"`
	Items map[string]int `json:"items" avro:"items"`
}

type request struct {
	Format                        sr.SchemaType
	Topic, Part, Whole, Reference string
	Value                         order
	Data                          []byte
}

var ctx = context.Background()

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1]), sr.HTTPClient(&http.Client{Timeout: time.Minute})))
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for input.More() {
		var r request
		check(input.Decode(&r))
		if r.Data == nil {
			check(output.Encode(must(serde(client, register(client, r)).Encode(r.Value))))
			continue
		}
		id, _, err := new(sr.ConfluentHeader).DecodeID(r.Data)
		check(err)
		check(output.Encode(must(serde(client, id).DecodeNew(r.Data))))
	}
}

func register(client *sr.Client, r request) int {
	part := must(client.CreateSchema(ctx, r.Reference, sr.Schema{Type: r.Format, Schema: r.Part}))
	references := []sr.SchemaReference{{Name: r.Reference, Subject: part.Subject, Version: part.Version}}
	return must(client.CreateSchema(ctx, r.Topic+"-value", sr.Schema{Type: r.Format, Schema: r.Whole, References: references})).ID
}

func serde(client *sr.Client, id int) *sr.Serde {
	whole := must(client.SchemaByID(ctx, id))
	reference := whole.References[0]
	part := must(client.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema
	codec := []sr.EncodingOpt{sr.EncodeFn(json.Marshal), sr.DecodeFn(json.Unmarshal)}
	switch whole.Type {
	case sr.TypeAvro:
		codec = avroCodec(part, whole.Schema)
	case sr.TypeProtobuf:
		codec = protobufCodec(map[string]string{reference.Name: part, "order.proto": whole.Schema})
	}
	serde := sr.NewSerde()
	serde.Register(id, order{}, codec...)
	return serde
}

func avroCodec(part, whole string) []sr.EncodingOpt {
	names := new(avro.SchemaCache)
	must(avro.ParseWithCache(part, "", names))
	schema := must(avro.ParseWithCache(whole, "", names))
	return []sr.EncodingOpt{
		sr.EncodeFn(func(value any) ([]byte, error) { return avro.Marshal(schema, value) }),
		sr.DecodeFn(func(data []byte, value any) error { return avro.Unmarshal(schema, data, value) }),
	}
}

func protobufCodec(files map[string]string) []sr.EncodingOpt {
	sources := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(files)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(sources)}
	message := dynamicpb.NewMessage(must(compiler.Compile(ctx, "order.proto"))[0].Messages().ByName("Order"))
	return []sr.EncodingOpt{
		sr.Index(message.Descriptor().Index()),
		sr.EncodeFn(func(value any) ([]byte, error) {
			check(protojson.Unmarshal(must(json.Marshal(value)), message))
			return proto.Marshal(message)
		}),
		sr.DecodeFn(func(data []byte, value any) error {
			check(proto.Unmarshal(data, message))
			return json.Unmarshal(must(protojson.Marshal(message)), value)
		}),
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// Confluent's JavaScript serializers, for test_serializers.py: one JSON request and one response per line.

const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const [url, descriptors] = process.argv.slice(2);
const { VALUE } = confluent.SerdeType;
const NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "Json" };
const registry = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, readFileSync(descriptors)));
const Order = registry.getMessage("shop.Order");

async function encode(client, { format, topic, part, whole, reference, value }) {
  const Serializer = confluent[`${NAMES[format]}Serializer`];
  if (format === "PROTOBUF") {
    return new Serializer(client, VALUE, { autoRegisterSchemas: true, registry }).serialize(topic, protobuf.fromJson(Order, value));
  }
  const { version } = await client.registerFullResponse(reference, { schemaType: format, schema: part });
  const references = [{ name: reference, subject: reference, version }];
  await client.register(`${topic}-value`, { schemaType: format, schema: whole, references });
  return new Serializer(client, VALUE, { useLatestVersion: true, validate: true }).serialize(topic, value);
}

async function decode(client, { format, topic, data }) {
  const deserializer = new confluent[`${NAMES[format]}Deserializer`](client, VALUE, { validate: true });
  const value = await deserializer.deserialize(topic, Buffer.from(data, "base64"));
  return format === "PROTOBUF" ? protobuf.toJson(Order, value) : value;
}

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const request = JSON.parse(line);
    // A new client has nothing cached.
    const client = new confluent.SchemaRegistryClient({ baseURLs: [url] });
    console.log(JSON.stringify(request.data ? await decode(client, request) : (await encode(client, request)).toString("base64")));
  }
})();

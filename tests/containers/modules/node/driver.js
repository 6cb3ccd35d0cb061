// Starts a container for each scenario on standard input. See drivers.py for the protocol.
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { KafkaContainer } from "@testcontainers/kafka";
import { Wait } from "testcontainers";

const SECURE_PORT = 9096;

// The module runs ZooKeeper if the tag is below 8.0.0.
const kraft = () => new KafkaContainer("vltava-shell:8.0.0");
const zooKeeper = () => new KafkaContainer("vltava-shell:7.9.0");

const secured = (container) =>
  container.withSaslSslListener({
    port: SECURE_PORT,
    sasl: { mechanism: "SCRAM-SHA-512", user: { name: "alice", password: "alice-secret" } },
    keystore: { content: readFileSync(process.env.KEY_STORE), passphrase: process.env.KEY_STORE_PASSWORD },
  });

const scenarios = {
  kraft,
  zookeeper: zooKeeper,
  // Older versions of the module ignore the image's health check and wait like this.
  "zookeeper-ports": () => zooKeeper().withWaitStrategy(Wait.forListeningPorts()),
  "kraft-tls": () => secured(kraft()),
  "zookeeper-tls": () => secured(zooKeeper()),
};

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
for await (const scenario of lines) {
  const container = await scenarios[scenario]().start();
  const port = container.getMappedPort(scenario.endsWith("-tls") ? SECURE_PORT : 9093);
  console.log(`${container.getId()} ${container.getHost()}:${port}`);
  await lines.next();
  await container.stop();
}

// Run in order. The last two tests fail on purpose.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { Agent } from "node:https";
import test from "node:test";
import { SchemaRegistry } from "@kafkajs/confluent-schema-registry";
import { Kafka } from "kafkajs";
import { withCluster } from "vltava-cluster";

const options = { shared: true, secure: true, apply: "cluster.yaml" };
let seen;

test("the single registry URL survives a kill", () =>
  withCluster({ ...options, topics: { orders: 2 } }, async (cluster) => {
    seen = cluster;
    const connect = () =>
      new SchemaRegistry({
        host: cluster.singleRegistryUrl,
        auth: { username: cluster.login.username, password: cluster.login.password },
        agent: new Agent(cluster.clientConfig.ssl),
      });
    const writer = connect();
    const order = { type: "record", namespace: "shop", name: "Order", fields: [{ name: "item", type: "string" }] };
    const { id } = await writer.register({ type: "AVRO", schema: JSON.stringify(order) }, { subject: "orders-value" });
    const encoded = await writer.encode(id, { item: "tea" });
    await cluster.brokers[0].kill();
    assert.equal((await connect().decode(encoded)).item, "tea");
  }));

test("the next test gets the recovered cluster", () =>
  withCluster({ ...options, brokers: 3, topics: { payments: 3 } }, async (cluster) => {
    assert.equal(cluster, seen);
    assert.equal((await cluster.logs()).match(/\(running\) ---/g).length, 3);
    const admin = new Kafka(cluster.clientConfig).admin();
    const { topics } = await admin.fetchTopicMetadata({ topics: ["orders", "payments", "applied"] });
    await admin.disconnect();
    const counts = Object.fromEntries(topics.map((topic) => [topic.name, topic.partitions.length]));
    assert.deepEqual(counts, { orders: 2, payments: 3, applied: 4 });
  }));

test("a shared cluster that has failed to start is started again", async () => {
  const late = { shared: true, brokers: 1, apply: "late.yaml" };
  await assert.rejects(withCluster(late, assert.fail), /late.yaml/);
  writeFileSync("late.yaml", "topics: [{name: late, partitions: 1}]");
  await withCluster(late, (cluster) => cluster.leader("late"));
});

test("a test that never ends leaves no broker down for the next", async () => {
  const pauseForever = (paused) => (cluster) => new Promise(() => cluster.brokers[0].pause().then(paused));
  await new Promise((paused) => withCluster(options, pauseForever(paused)));
  await withCluster(options, async (cluster) => assert.doesNotMatch(await cluster.logs(), /\(paused\) ---/));
});

test("times out on purpose", { timeout: 5000 }, (t) =>
  withCluster({ ...options, signal: t.signal }, () => new Promise((resolve) => setTimeout(resolve, 6000))));

test("fails on purpose", () =>
  withCluster({ brokers: 1 }, async (cluster) => {
    await cluster.brokers[0].kill();
    assert.fail("on purpose");
  }));

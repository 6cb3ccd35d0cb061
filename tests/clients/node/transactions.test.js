// Transactions with kafkajs, which uses the oldest versions of the transaction APIs.
// The cluster under test is named by BOOTSTRAP_SERVERS.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { EventEmitter, on } from 'node:events';
import process from 'node:process';
import { describe, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';

import kafkajs from 'kafkajs';

const kafka = new kafkajs.Kafka({
  brokers: (process.env.BOOTSTRAP_SERVERS ?? 'localhost:9092').split(','),
  logLevel: kafkajs.logLevel.NOTHING,
});

/** Connects a client until the test ends. */
async function connect(t, client) {
  t.after(() => client.disconnect());
  await client.connect();
  return client;
}

async function createTopic(t) {
  const topic = randomUUID();
  const admin = await connect(t, kafka.admin());
  await admin.createTopics({ topics: [{ topic, numPartitions: 1, replicationFactor: 3 }], waitForLeaders: false });
  return topic;
}

const transactionalProducer = (t, transactionalId = randomUUID()) =>
  connect(t, kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 }));

/** Returns a function that resolves to the next message. */
async function subscribe(t, topic, options) {
  const consumer = await connect(t, kafka.consumer({ groupId: randomUUID(), maxWaitTimeInMs: 200, ...options }));
  const emitter = new EventEmitter();
  const messages = on(emitter, 'message');
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => emitter.emit('message', message) });
  return async () => (await messages.next()).value[0];
}

async function expectValues(t, topic, values, options) {
  const next = await subscribe(t, topic, options);
  for (const value of values) {
    assert.equal(String((await next()).value), value);
  }
}

describe('transactions', { concurrency: true, timeout: 120_000 }, () => {
  test('commit and abort across topics', async (t) => {
    const topics = [await createTopic(t), await createTopic(t)];
    const producer = await transactionalProducer(t);
    for (const value of ['first', 'aborted', 'last']) {
      const transaction = await producer.transaction();
      for (const topic of topics) {
        await transaction.send({ topic, messages: [{ value }] });
      }
      await (value === 'aborted' ? transaction.abort() : transaction.commit());
    }
    await Promise.all(topics.flatMap((topic) => [
      expectValues(t, topic, ['first', 'last']),
      expectValues(t, topic, ['first', 'aborted', 'last'], { readUncommitted: true }),
    ]));
  });

  test('the transaction of a fenced producer is aborted', async (t) => {
    const topic = await createTopic(t);
    const begin = async (value) => {
      const transaction = await (await transactionalProducer(t, topic)).transaction();
      await transaction.send({ topic, messages: [{ value }] });
      return transaction;
    };
    const zombie = await begin('zombie');
    const successor = await begin('successor');
    await assert.rejects(zombie.commit(), { type: 'INVALID_PRODUCER_EPOCH' });
    await successor.commit();
    await expectValues(t, topic, ['successor']);
  });

  test('consume, transform, produce', async (t) => {
    const [input, output, groupId] = [await createTopic(t), await createTopic(t), randomUUID()];
    const source = await connect(t, kafka.producer());
    await source.send({ topic: input, messages: ['a', 'b', 'c'].map((value) => ({ value })) });
    const admin = await connect(t, kafka.admin());
    const committed = async () => (await admin.fetchOffsets({ groupId, topics: [input] }))[0].partitions[0].offset;
    const producer = await transactionalProducer(t);
    const next = await subscribe(t, input, { groupId });
    for (const [before, after] of [['-1', '1'], ['1', '2'], ['2', '3']]) {
      const message = await next();
      for (const end of ['abort', 'commit']) {
        const transaction = await producer.transaction();
        await transaction.send({ topic: output, messages: [{ value: String(message.value).toUpperCase() }] });
        const partitions = [{ partition: 0, offset: after }];
        await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic: input, partitions }] });
        assert.equal(await committed(), before, 'pending and aborted offsets are invisible');
        await transaction[end]();
      }
      // kafkajs cannot ask for stable offsets, and the marker may follow the response to EndTxn.
      while ((await committed()) !== after) {
        await setTimeout(20, undefined, { signal: t.signal });
      }
    }
    await expectValues(t, output, ['A', 'B', 'C']);
  });
});

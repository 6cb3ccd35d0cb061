// Samples the cluster while the tab is visible, and derives the timeline and the rates from successive samples.

import { get, nodeHasLostQuorum, pause } from "./api.js";
import { some } from "./format.js";

const DETAILED_MS = 400;
const BACKGROUND_MS = 3000;
const THROUGHPUT_MS = 1000;
const MAX_EVENTS = 200;

/** The time that the charts cover. */
export const HISTORY_SECONDS = 300;

/** Emits "change" after each sample of the cluster, "throughput" after each of the logs, and "event" for the timeline. */
export class Monitor extends EventTarget {
  cluster = null;
  error = null;
  /** While it is, the brokers answer from metadata that may be out of date. */
  isQuorumLost = false;
  /** Newest first: {id, time, tone, text}. */
  events = [];
  /** Oldest first: {time, records, bytes}, each a Map from broker to rate. */
  rates = [];
  stored = {};
  #isDetailed = false;
  #wake = () => {};
  #eventCount = 0;

  /** Only the overview needs frequent samples, and rates. */
  setDetailed(isDetailed) {
    this.#isDetailed = isDetailed;
    this.#wake();
  }

  async run() {
    this.#sampleThroughput();
    for (;;) {
      const started = performance.now();
      try {
        this.#accept(await get("cluster", { version: this.cluster?.version ?? "" }));
        this.error = null;
      } catch (error) {
        if (!this.error) this.#note("bad", "Lost contact with the cluster");
        this.error = error;
        if (error.status !== 0 && nodeHasLostQuorum) this.#setQuorumLost(true);
      }
      this.dispatchEvent(new Event("change"));
      const wait = Math.max(this.#isDetailed ? DETAILED_MS : BACKGROUND_MS, Math.min(performance.now() - started, 2000));
      await Promise.race([pause(wait), new Promise((resolve) => (this.#wake = resolve))]);
    }
  }

  #accept(sample) {
    const before = this.cluster;
    const cluster = { ...before, ...sample, ...(sample.topics ? summarize(sample.topics) : { topics: before.topics }) };
    // A busy or electing quorum does not answer in time. Its last leader stands until that broker is down.
    const isDown = (id) => cluster.brokers.some((broker) => broker.id === id && !broker.live);
    // The node's word serves users who may not describe the quorum. For the others, only a leader ends the loss.
    const isLost = !sample.quorum && (sample.quorum_lost || nodeHasLostQuorum || (this.isQuorumLost && sample.may_describe));
    if (!sample.quorum && !isLost && before?.quorum && !isDown(before.quorum.leader)) cluster.quorum = before.quorum;
    this.cluster = cluster;
    if (!before) this.#note("", "Began to watch the cluster");
    this.#setQuorumLost(isLost);
    if (!before) return;
    if (this.error) this.#note("good", "Regained contact with the cluster");
    for (const [tone, text] of changes(before, cluster)) this.#note(tone, text);
  }

  #setQuorumLost(isLost) {
    if (isLost === this.isQuorumLost) return;
    this.isQuorumLost = isLost;
    this.#note(isLost ? "bad" : "good", `The metadata quorum is ${isLost ? "lost" : "back"}`);
  }

  #note(tone, text) {
    this.events = [{ id: ++this.#eventCount, time: Date.now(), tone, text }, ...this.events.slice(0, MAX_EVENTS - 1)];
    if (tone) this.dispatchEvent(new Event("event"));
  }

  async #sampleThroughput() {
    let before = null;
    for (;;) {
      const time = Date.now() / 1000;
      const sample = this.#isDetailed ? await get("throughput").catch(() => null) : null;
      const now = sample && { time, topics: new Map(sample.topics) };
      if (now || before) {
        const point = now && before ? rates(before, now) : { time, records: new Map(), bytes: new Map() };
        this.rates = [...this.rates.filter((old) => old.time > time - HISTORY_SECONDS), point];
        this.stored = sample?.stored ?? this.stored;
        this.dispatchEvent(new Event("throughput"));
      }
      before = now;
      await pause(Math.max(THROUGHPUT_MS, Math.min(2 * (Date.now() - time * 1000), 5000)));
    }
  }
}

function summarize(sampled) {
  const summary = { topics: new Map(), load: new Map(), partitions: 0, offline: 0, underReplicated: 0 };
  for (const [name, internal, rows] of sampled) {
    const partitions = rows.map(([leader, epoch, replicas, isr]) => ({ leader, epoch, replicas, isr }));
    summary.topics.set(name, { name, internal, partitions });
    for (const { leader, replicas, isr } of partitions) {
      summary.partitions++;
      summary.offline += leader < 0;
      summary.underReplicated += isr.length < replicas.length;
      for (const id of replicas) {
        if (!summary.load.has(id)) summary.load.set(id, { leaders: 0, replicas: 0, inSync: 0 });
        const load = summary.load.get(id);
        load.replicas++;
        load.leaders += id === leader;
        load.inSync += isr.includes(id);
      }
    }
  }
  return summary;
}

/** Yields [tone, text] for what happened between two samples. Partitions with the same change share an event. */
function* changes(before, now) {
  for (const { id, live } of now.brokers) {
    const old = before.brokers.find((broker) => broker.id === id);
    if (old?.live !== live) yield live ? ["good", `Broker ${id} is up`] : ["bad", `Broker ${id} is down`];
  }
  if (now.quorum && now.quorum.term !== before.quorum?.term) {
    yield ["election", `Node ${now.quorum.leader} is the controller in term ${now.quorum.term}`];
  }
  if (before.topics === now.topics) return;
  const [isrChanges, elections] = [new Map(), new Map()];
  const add = (map, tone, text, name) => (map.get(text) ?? map.set(text, { tone, names: [] }).get(text)).names.push(name);
  for (const topic of [...now.topics.values()].sort((a, b) => a.internal - b.internal)) {
    topic.partitions.forEach(({ leader, isr }, index) => {
      const [old, name] = [before.topics.get(topic.name)?.partitions[index], `${topic.name}-${index}`];
      if (!old) return;
      if (old.leader !== leader && leader < 0) add(elections, "bad", "No leader for", name);
      else if (old.leader !== leader) add(elections, "election", `Broker ${leader} elected leader of`, name);
      for (const id of old.isr) if (!isr.includes(id)) add(isrChanges, "warn", `Broker ${id} left the ISR of`, name);
      for (const id of isr) if (!old.isr.includes(id)) add(isrChanges, "good", `Broker ${id} joined the ISR of`, name);
    });
  }
  for (const [text, { tone, names }] of [...isrChanges, ...elections]) yield [tone, `${text} ${some(names, 2)}`];
}

/** The growth per second of the partitions that each broker leads. Retention and new leaders can shrink a log. */
function rates(before, now) {
  const point = { time: now.time, records: new Map(), bytes: new Map() };
  const add = (sums, leader, from, to) => {
    if (from == null || to == null) return;
    const growth = Math.max(0, Number(BigInt(to) - BigInt(from)));
    sums.set(leader, (sums.get(leader) ?? 0) + growth / (now.time - before.time));
  };
  for (const [name, partitions] of now.topics) {
    partitions.forEach(([leader, end, size], index) => {
      const [, oldEnd, oldSize] = before.topics.get(name)?.[index] ?? [];
      add(point.records, leader, oldEnd, end);
      add(point.bytes, leader, oldSize, size);
    });
  }
  return point;
}

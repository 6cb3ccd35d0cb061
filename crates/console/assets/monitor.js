// Samples the cluster's present state while the tab is visible.

import { get, nodeHasLostQuorum, pause } from "./api.js";

const DETAILED_MS = 400;
const BACKGROUND_MS = 3000;

/** Emits "change" after each sample, and "event" if a broker, the quorum, the health of partitions or the contact has changed. */
export class Monitor extends EventTarget {
  cluster = null;
  error = null;
  /** While it is, the brokers answer from metadata that may be out of date. */
  isQuorumLost = false;
  #isDetailed = false;
  #wake = () => {};

  /** Only the overview needs frequent samples. */
  setDetailed(isDetailed) {
    this.#isDetailed = isDetailed;
    this.#wake();
  }

  async run() {
    for (;;) {
      const started = performance.now();
      const before = this.#state();
      try {
        this.#accept(await get("cluster", { version: this.cluster?.version ?? "" }));
        this.error = null;
      } catch (error) {
        this.error = error;
        if (error.status !== 0 && nodeHasLostQuorum) this.isQuorumLost = true;
      }
      if (before && before !== this.#state()) this.dispatchEvent(new Event("event"));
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
    this.isQuorumLost = isLost;
  }

  /** Null before the first answer or failure. */
  #state() {
    if (!this.cluster && !this.error) return null;
    const { brokers, quorum, offline, underReplicated } = this.cluster ?? {};
    return JSON.stringify([brokers, quorum?.term, offline, underReplicated, this.isQuorumLost, this.error != null]);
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

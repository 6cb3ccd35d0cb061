// A real, temporary Vltava cluster for tests. index.d.ts documents the interface.
"use strict";

const { spawn } = require("node:child_process");
const { existsSync, readFileSync } = require("node:fs");
const { join } = require("node:path");
const { createInterface } = require("node:readline");

const MAX_ERROR_CHARACTERS = 8192;

function binary() {
  const platform = `${process.platform}-${process.arch}`;
  const path = process.env.VLTAVA_BINARY || join(__dirname, "bin", platform, "vltava");
  if (!existsSync(path)) {
    throw new Error(`${path} does not exist; install the package for ${platform}, or set VLTAVA_BINARY`);
  }
  return path;
}

/** `vltava cluster --control`, which answers each line with one line. */
class Supervisor {
  #child;
  #lines;
  #closed;
  #errors = "";
  #waits = 0;

  constructor(options) {
    // Detached, it survives a Ctrl-C that this process handles.
    const child = spawn(binary(), ["cluster", "--temporary", "--control", ...options], { detached: true });
    this.#child = child;
    this.#lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    this.#closed = new Promise((resolve) => child.on("close", resolve));
    const note = (text) => (this.#errors = `${this.#errors}${text}`.slice(-MAX_ERROR_CHARACTERS));
    child.on("error", (error) => note(error.code === "ENOENT" ? `${error}. The program needs glibc, which Alpine lacks.` : error));
    child.stderr.on("data", note);
    // The next read reports that the process has exited.
    child.stdin.on("error", () => {});
  }

  async read() {
    const { value, done } = await this.#wait(this.#lines.next());
    if (done) {
      const code = await this.#wait(this.#closed);
      throw new Error(`the cluster has exited with code ${code}:\n${this.#errors}`);
    }
    return JSON.parse(value);
  }

  async call(...words) {
    this.#child.stdin.write(`${words.join(" ").replaceAll("\n", " ")}\n`);
    const reply = await this.read();
    if (reply.error) throw new Error(reply.error);
    return reply;
  }

  async stop() {
    this.#child.kill();
    await this.#wait(this.#closed);
  }

  /** Only a wait keeps Node.js running, so a cluster that nobody stops does not. */
  async #wait(promise) {
    const handles = [this.#child, ...this.#child.stdio];
    if (this.#waits++ === 0) handles.forEach((handle) => handle.ref());
    try {
      return await promise;
    } finally {
      if (--this.#waits === 0) handles.forEach((handle) => handle.unref());
    }
  }
}

function argumentsOf({ brokers = 3, settings = {}, timeoutSeconds = 60, secure, apply }) {
  const overrides = Object.entries(settings).map(([name, value]) => `--override=${name}=${value}`);
  const optional = [secure && "--secure", apply && `--apply=${apply}`].filter(Boolean);
  return [`--brokers=${brokers}`, `--start-timeout=${Math.ceil(timeoutSeconds)}`, ...overrides, ...optional];
}

async function startCluster(options = {}) {
  const supervisor = new Supervisor(argumentsOf(options));
  const ready = await supervisor.read();
  ready.warnings.forEach((warning) => process.emitWarning(warning));
  const brokers = ready.brokers.map((broker) => {
    const command = (name) => async () => void (await supervisor.call(name, broker.node_id));
    return {
      nodeId: broker.node_id,
      address: broker.address,
      schemaRegistryUrl: broker.schema_registry_url,
      consoleUrl: broker.console_url,
      logFile: broker.log_file,
      kill: command("kill"),
      pause: command("pause"),
      resume: command("resume"),
      restart: command("restart"),
    };
  });
  const { ca_file: caFile, ...sasl } = ready.login ?? {};
  const security = caFile && {
    ssl: { ca: [readFileSync(caFile, "utf8")] },
    sasl: { ...sasl, mechanism: sasl.mechanism.toLowerCase() },
  };
  const cluster = {
    bootstrapServers: ready.bootstrap_servers,
    schemaRegistryUrl: brokers.flatMap((broker) => broker.schemaRegistryUrl ?? []).join(","),
    singleRegistryUrl: ready.single_registry_url,
    login: caFile ? { ...sasl, caFile } : null,
    clientConfig: { brokers: brokers.map((broker) => broker.address), ...security },
    brokers,
    createTopic: async (name, partitions = 1) => void (await supervisor.call("create", name, partitions)),
    leader: async (topic, partition = 0) => brokers[(await supervisor.call("leader", topic, partition)).node_id - 1],
    recover: async () => void (await supervisor.call("recover")),
    logs: async () => (await supervisor.call("logs")).logs,
    stop: () => supervisor.stop(),
  };
  try {
    await createTopics(cluster, options.topics ?? {});
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  return cluster;
}

async function createTopics(cluster, topics) {
  for (const [name, partitions] of Object.entries(topics)) await cluster.createTopic(name, partitions);
}

/** The promises of the shared clusters, by their arguments. */
const sharedClusters = new Map();

/** Jest loads this module again for each test file, in one process. All copies get the same `spawn`. */
function stopSharedClustersOfEarlierFile() {
  const slot = Symbol.for(__filename);
  const earlier = spawn[slot];
  spawn[slot] = sharedClusters;
  if (!earlier || earlier === sharedClusters) return;
  earlier.forEach((started) => started.then((cluster) => cluster.stop(), () => {}));
  earlier.clear();
}

/** Replaces a cluster that has not started or does not recover. A test that has timed out may have left brokers down. */
async function sharedCluster(options) {
  stopSharedClustersOfEarlierFile();
  const key = JSON.stringify(argumentsOf(options).sort());
  const previous = sharedClusters.get(key) ?? Promise.reject();
  const started = previous.then(recoverOrStop).catch(() => startCluster(options));
  sharedClusters.set(key, started);
  return started;
}

async function recoverOrStop(cluster) {
  try {
    await cluster.recover();
    return cluster;
  } catch (error) {
    await cluster.stop();
    throw error;
  }
}

async function withCluster({ shared, signal, topics = {}, ...options }, test) {
  const cluster = await (shared ? sharedCluster(options) : startCluster(options));
  try {
    await createTopics(cluster, topics);
    return await new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      signal?.addEventListener("abort", () => reject(signal.reason));
      Promise.resolve(test(cluster)).then(resolve, reject);
    });
  } catch (error) {
    console.error(await cluster.logs().catch(String));
    throw error;
  } finally {
    await (shared ? recoverOrStop(cluster).catch(() => {}) : cluster.stop());
  }
}

module.exports = { startCluster, withCluster };

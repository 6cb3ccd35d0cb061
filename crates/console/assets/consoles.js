// The consoles of the other brokers. The page learns them beforehand, because it cannot ask once its broker is gone.

import { get } from "./api.js";
import { h } from "./dom.js";

const MAX_OFFERED = 5;
const RETRY_MS = 10_000;

export class Consoles {
  #monitor;
  /** By broker. Null if the broker has no console, and absent until it has answered. */
  #urls = new Map();
  #nextAt = 0;

  constructor(monitor) {
    this.#monitor = monitor;
    monitor.addEventListener("change", () => this.#learn());
    // A broker may have restarted with other settings.
    monitor.addEventListener("event", () => this.#load());
  }

  /** A sentence with links to this page on the brokers that were up last. */
  offer() {
    const brokers = this.#monitor.cluster?.brokers.filter((broker) => broker.live) ?? [];
    const urlOf = (broker) => (this.#urls.has(broker.id) ? this.#urls.get(broker.id) : guess(broker, brokers));
    const consoles = brokers.map((broker) => ({ id: broker.id, url: urlOf(broker) }));
    const others = consoles.filter(({ url }) => url && !isOwn(new URL(url))).slice(0, MAX_OFFERED);
    const link = ({ id, url }, index) => [index > 0 && " or ", h("a", { href: url + location.hash }, `broker ${id}`)];
    return others.length > 0 && [" Open it on ", others.map(link), "."];
  }

  #learn() {
    const brokers = this.#monitor.cluster?.brokers ?? [];
    const hasUnknown = brokers.some(({ id, live }) => live && !this.#urls.has(id));
    if (hasUnknown && performance.now() >= this.#nextAt) this.#load();
  }

  async #load() {
    if (this.#monitor.error || this.#monitor.cluster.brokers.length < 2) return;
    this.#nextAt = performance.now() + RETRY_MS;
    const { consoles } = await get("consoles").catch(() => ({ consoles: [] }));
    for (const { id, url } of consoles) this.#urls.set(id, url && URL.parse(url)?.href);
  }
}

/** For a user who may not read the brokers' configs: if this page came from a broker's host, the others use its port. */
function guess(broker, brokers) {
  const host = ({ address }) => address.replace(/:\d+$/, "");
  if (!brokers.some((each) => host(each) === location.hostname)) return null;
  return URL.parse(`${location.protocol}//${host(broker)}:${location.port}/`)?.href;
}

function isOwn({ hostname, port }) {
  const machine = (name) => (["127.0.0.1", "[::1]"].includes(name) ? "localhost" : name);
  return port === location.port && machine(hostname) === machine(location.hostname);
}

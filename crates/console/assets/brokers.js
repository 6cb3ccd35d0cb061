// Brokers: the list, and one broker's history, configs, log directories and whether it can stop.

import { get } from "./api.js";
import { configsTab } from "./configs.js";
import { h, render } from "./dom.js";
import { UNKNOWN, bytes, compact, count, latency, percent, timeInSeconds } from "./format.js";
import { historySection, readHistory } from "./history.js";
import { by, table } from "./tables.js";
import { badge, brokerChip, brokerColor, button, field, heading, href, live, notice, select, tabs, tile } from "./widgets.js";

const IDLE = { leaders: 0, replicas: 0, inSync: 0 };

const CHARTS = [
  ["Bytes per second", bytes, { "node.bytes_in": "Written", "node.bytes_out": "Read" }],
  ["Records and requests per second", compact, { "node.records_in": "Records written", "node.requests": "Requests" }],
  ["Request latency", latency, { "node.produce_ms": "Writes", "node.produce_p99_ms": "Their 99th percentile", "node.request_ms": "Other requests" }],
  ["Commit time", latency, { "node.commit_ms": "Mean" }],
  ["Wait for followers", latency, "node.follower_wait_ms"],
  ["Longest stall", latency, { "node.stall_ms": "Stall" }],
  ["CPU", percent, { "node.cpu": "Used, of one core", "node.cpu_wait": "Time waiting for a CPU" }],
  ["Disk space", bytes, { "node.disk_used": "Stored", "node.disk_free": "Free" }],
];

export function brokersPage(view) {
  return [heading("Brokers"), watching(view, () => h("div.card", brokerTable(view.monitor)))];
}

export function brokerPage(view) {
  const id = view.parameters.id ?? "";
  const title = heading(`Broker ${id}`, { parent: "Brokers" });
  if (!/^\d{1,10}$/.test(id)) return [title, notice("a broker's id is a number", "bad")];
  const summary = watching(view, () => brokerSummary(view.monitor, Number(id)));
  const pages = { History: historyTab, Configuration: brokerConfigsTab, Storage: storageTab, Stopping: stoppingTab };
  return [title, summary, tabs(view, { id }, pages)];
}

/** `columns` follow the usual ones. */
export function brokerTable({ cluster: { brokers, quorum, load, partitions }, isQuorumLost }, columns) {
  const of = (id) => load.get(id) ?? IDLE;
  return table(brokers, {
    Broker: ({ id, address, rack }) =>
      h("span.row", brokerChip(id), h("a.name", { href: href("broker", { id: String(id) }) }, address), rack && badge(rack)),
    State: ({ id, live }) => isQuorumLost ? badge("Unknown") : h("span.row",
      live ? badge("Up", "good") : badge("Down", "bad"), quorum?.leader === id && badge("Controller", "accent")),
    Leaders: {
      cell: ({ id }) => h("span.row",
        h("progress", { class: brokerColor(id), max: partitions || 1, value: of(id).leaders, "aria-hidden": "true" }),
        count(of(id).leaders)),
      value: ({ id }) => of(id).leaders,
    },
    "#In sync": { cell: ({ id }) => `${count(of(id).inSync)} of ${count(of(id).replicas)}`, value: ({ id }) => of(id).inSync },
    ...columns,
  });
}

/** An element that follows the monitor's samples. */
function watching({ monitor, signal }, content) {
  const element = h("div");
  const show = () => {
    element.classList.toggle("stale", monitor.error != null);
    render(element, monitor.cluster && content());
  };
  monitor.addEventListener("change", show, { signal });
  show();
  return element;
}

function brokerSummary({ cluster: { brokers, quorum, load }, isQuorumLost }, id) {
  const broker = brokers.find((each) => each.id === id);
  if (!broker) return h("p.muted", "No broker with this id is registered.");
  const { leaders, replicas, inSync } = load.get(id) ?? IDLE;
  const role = quorum?.leader === id ? "Controller" : quorum?.voters.includes(id) ? "Voter" : "Observer";
  const place = [broker.address, broker.rack && `rack ${broker.rack}`].filter(Boolean).join(", ");
  return h("div.tiles",
    isQuorumLost ? tile("State", UNKNOWN, place) : tile("State", broker.live ? "Up" : "Down", place, !broker.live && "bad"),
    tile("Role", quorum ? role : UNKNOWN, "in the metadata quorum"),
    tile("Leads", count(leaders), "partitions"),
    tile("In sync", `${count(inSync)} of ${count(replicas)}`, "replicas", inSync < replicas && "warn"));
}

function historyTab(view) {
  const { id } = view.parameters;
  const past = readHistory(view, { subject: { node: id }, charts: CHARTS, filters: [{ broker: id }] });
  return [historySection(past), past.timeline];
}

function brokerConfigsTab(view) {
  const id = Number(view.parameters.id);
  return configsTab(view, {
    kind: "broker",
    load: () => get("broker/configs", { id }, view.signal),
    target: ({ source }, form) => ({ id: (form?.scope ?? source) === "cluster" ? null : id }),
    resets: {
      broker: `Broker ${id} will use the cluster's value, or else that of its properties file or the default.`,
      cluster: "Every broker without a value of its own will use that of its properties file, or the default.",
    },
    fields: ({ source, scopes }) =>
      field("Applies to", select({ name: "scope" }, scopes.map((scope) => [scope, scope === "broker" ? `Broker ${id}` : "All brokers"]), source),
        "A broker's own value overrides the one for all."),
  });
}

function storageTab(view) {
  return live(view, 3000, async () => {
    const { directories } = await get("broker/directories", { id: view.parameters.id }, view.signal);
    return h("div.card", table(directories, {
      "Log directory": ({ path }) => h("code", path),
      State: ({ error }) => (error ? badge(`Offline: ${error}`, "bad") : badge("Online", "good")),
      "#Replicas": by(({ error, replicas }) => (error ? null : replicas), count),
      "#Stored": by(({ error, size }) => (error ? null : size), bytes),
      "#Free": by(({ usable }) => usable, bytes),
      "#Volume": by(({ total }) => total, bytes),
    }, "The broker reports no log directory."));
  });
}

function stoppingTab(view) {
  const { id } = view.parameters;
  const answer = live(view, 0, async () => {
    const { harms, gaps } = await get("broker/can-stop", { id }, view.signal);
    return [
      harms.length > 0 && notice(`do not stop broker ${id} now, unless the following is acceptable`, "bad"),
      harms.length + gaps.length === 0 &&
        notice(`broker ${id} can stop: no topic would suffer, and the quorum keeps its majority`, "good"),
      gaps.map((gap) => notice(gap)),
      harms.length > 0 && h("div.card", table(harms, { "After a stop": (harm) => harm })),
      h("p.muted", "The answer of ", h("code", `vltava brokers can-stop ${id}`), ` at ${timeInSeconds(Date.now())}.`),
    ];
  });
  return [answer, h("div.row", button("Check again", answer.refresh))];
}

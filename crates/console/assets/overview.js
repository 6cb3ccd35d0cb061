// The live picture of the cluster, and its history.

import { get, pause } from "./api.js";
import { brokerTable } from "./brokers.js";
import { h, render } from "./dom.js";
import { worstFinding } from "./findings.js";
import { UNKNOWN, bytes, compact, count, latency, percent, plural } from "./format.js";
import { readHistory } from "./history.js";
import { by } from "./tables.js";
import { brokerColor, card, heading, href, tile, topicLink } from "./widgets.js";

const MAX_MAP_TOPICS = 12;
const MAX_MAP_PARTITIONS = 64;
const STORED_MS = 10_000;

const CHARTS = [
  ["Records written per second", compact, "node.records_in"],
  ["Bytes written per second", bytes, "node.bytes_in"],
  ["Busiest topics, in records per second", compact, "topic.records_in"],
  ["Largest lags, in records", compact, "group.lag"],
  ["Bytes read per second", bytes, "node.bytes_out"],
  ["Write latency, 99th percentile", latency, "node.produce_p99_ms"],
  ["Commit time", latency, "node.commit_ms"],
  ["Longest stall", latency, "node.stall_ms"],
  ["CPU, in percent of a core", percent, "node.cpu"],
  ["Free disk space", bytes, "node.disk_free"],
];

/** The events of groups, without their routine rebalances and changes. */
const GROUP_KINDS = [
  "consumer-stuck", "consumer-not-committing", "group-falling-behind", "group-skipped-records", "groups-left-out",
  "group-missed-records", "group-member-stalled", "group-member-refused", "finding-ended",
];

/** Each request has its own limit, so that one sort of events never displaces another. */
const EVENT_FILTERS = [{ kind: "cluster" }, { kind: "change,transaction,client" }, { kind: GROUP_KINDS.join() }];

export function overviewPage(view) {
  const { monitor, findings, signal } = view;
  const [identity, tiles, brokers, leaders] = [h("span.muted"), h("div.tiles"), h("div"), h("div")];
  const worst = h("div");
  const { controls, cards, timeline } = readHistory(view, { charts: CHARTS, filters: EVENT_FILTERS });
  const body = h("div.stack",
    tiles,
    controls,
    h("div.charts", cards.slice(0, 2)),
    h("div.columns.wide", h("div.stack", card("Brokers", brokers), card("Partition leaders", leaders)), timeline),
    h("div.charts", cards.slice(2)));
  let stored = {};

  const showCluster = () => {
    const { cluster } = monitor;
    render(worst, worstFinding(findings));
    body.hidden = !cluster;
    if (!cluster) return;
    body.classList.toggle("stale", monitor.error != null);
    render(identity, "Cluster ", h("code", cluster.id));
    render(tiles, summary(cluster, monitor.isQuorumLost, findings));
    render(brokers, brokerTable(monitor, { "#Stored": by(({ id }) => stored[id], bytes) }));
    render(leaders, leaderMap(cluster));
  };
  const readStored = async () => {
    while (!signal.aborted) {
      stored = await get("throughput", {}, signal).then((sample) => sample.stored, () => stored);
      await pause(STORED_MS);
    }
  };
  monitor.addEventListener("change", showCluster, { signal });
  findings.addEventListener("change", showCluster, { signal });
  showCluster();
  readStored();
  return [heading("Overview", { actions: identity }), worst, body];
}

function summary({ brokers, quorum, may_describe, topics, partitions, underReplicated, offline }, isQuorumLost, findings) {
  const live = brokers.filter((broker) => broker.live).length;
  const internal = [...topics.values()].filter((topic) => topic.internal).length;
  const term = quorum ? `term ${quorum.term}` : may_describe ? "no answer yet" : "not authorized";
  // Only the controller notices a failure, so without it these figures would go on saying that all is well.
  const status = (label, ...known) => (isQuorumLost ? tile(label, UNKNOWN, "unknown") : tile(label, ...known));
  return [
    status("Brokers", `${live} of ${brokers.length}`, "up", live < brokers.length && findings.toneOf("brokers")),
    isQuorumLost ? tile("Controller", "None", "quorum lost", "bad") : tile("Controller", quorum ? `Node ${quorum.leader}` : UNKNOWN, term),
    tile("Topics", count(topics.size - internal), `and ${internal} internal`),
    tile("Partitions", count(partitions), "in all topics"),
    status("Under-replicated", count(underReplicated), "partitions", underReplicated > 0 && findings.toneOf("partitions")),
    status("Offline", count(offline), "partitions", offline > 0 && findings.toneOf("partitions")),
  ];
}

/** One cell per partition, in its leader's color. Topics in trouble come first. */
function leaderMap({ topics }) {
  const trouble = ({ partitions }) =>
    partitions.some((p) => p.leader < 0) ? 2 : Number(partitions.some((p) => p.isr.length < p.replicas.length));
  const all = [...topics.values()].filter((topic) => !topic.internal).sort((a, b) => trouble(b) - trouble(a));
  if (!all.length) return h("p.empty", "There are no topics yet. ", h("a", { href: href("topics") }, "Create one."));
  const cell = (name) => ({ leader, replicas, isr }, index) => {
    const state = leader < 0 ? "out" : `${brokerColor(leader)} ${isr.length < replicas.length ? "short" : ""}`;
    const title = `${name}-${index}: leader ${leader < 0 ? "none" : leader}, ISR ${isr.join(", ")} of ${replicas.join(", ")}`;
    return h("span.chip", { class: state, title }, leader < 0 ? "×" : leader);
  };
  const line = ({ name, partitions }) => [
    topicLink(name),
    h("div.cells", partitions.slice(0, MAX_MAP_PARTITIONS).map(cell(name)),
      partitions.length > MAX_MAP_PARTITIONS && h("span.muted", `+${count(partitions.length - MAX_MAP_PARTITIONS)}`)),
  ];
  const rest = all.length - MAX_MAP_TOPICS;
  return [
    h("div.map", all.slice(0, MAX_MAP_TOPICS).map(line)),
    h("p.note", "Each cell is a partition and shows its leader. A hollow cell has a replica out of sync. ",
      rest > 0 && h("a", { href: href("topics") }, plural(rest, "more topic"))),
  ];
}

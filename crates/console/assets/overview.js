// The live picture of the cluster.

import { brokerTable } from "./brokers.js";
import { chart } from "./chart.js";
import { h, render } from "./dom.js";
import { worstFinding } from "./findings.js";
import { UNKNOWN, bytes, compact, count, plural, time } from "./format.js";
import { by } from "./tables.js";
import { brokerColor, card, heading, href, tile, topicLink } from "./widgets.js";

const MAX_MAP_TOPICS = 12;
const MAX_MAP_PARTITIONS = 64;
const POWERS_OF_TWO = Array.from({ length: 44 }, (_, power) => 2 ** power);

export function overviewPage(view) {
  const { monitor, findings, signal } = view;
  const [identity, tiles, brokers, leaders] = [h("span.muted"), h("div.tiles"), h("div"), h("div")];
  const worst = h("div");
  const timeline = h("ol.timeline", { tabindex: 0, "aria-label": "Events, newest first" });
  const [records, volume] = [chart(view, compact), chart(view, bytes, POWERS_OF_TWO)];
  const volumeCard = card("Bytes written per second", volume);
  const body = h("div.stack",
    tiles,
    h("div.columns", card("Records written per second", records), volumeCard),
    h("div.columns.wide", h("div.stack", card("Brokers", brokers), card("Partition leaders", leaders)),
      card("Timeline", timeline)));

  const showCluster = () => {
    const { cluster } = monitor;
    render(worst, worstFinding(findings));
    body.hidden = !cluster;
    if (!cluster) return;
    body.classList.toggle("stale", monitor.error != null);
    volumeCard.hidden = !cluster.may_describe;
    render(identity, "Cluster ", h("code", cluster.id));
    render(tiles, summary(cluster, monitor.isQuorumLost, findings));
    render(brokers, brokerTable(monitor, { "#Stored": by(({ id }) => monitor.stored[id], bytes) }));
    render(leaders, leaderMap(cluster));
    render(timeline, monitor.events.map(({ time: at, tone, text }) =>
      h("li", { class: tone }, h("time", time(at).slice(11, 21)), h("span", text))));
  };
  const showRates = () => {
    const ids = monitor.cluster?.brokers.map((broker) => broker.id);
    if (!ids) return;
    records.show(ids, monitor.rates.map((point) => [point.time, point.records]));
    volume.show(ids, monitor.rates.map((point) => [point.time, point.bytes]));
  };
  monitor.addEventListener("change", showCluster, { signal });
  findings.addEventListener("change", showCluster, { signal });
  monitor.addEventListener("throughput", showRates, { signal });
  showCluster();
  requestAnimationFrame(() => signal.aborted || showRates());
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

// Who uses the cluster or a topic, the noisiest first.

import { get } from "./api.js";
import { h } from "./dom.js";
import { UNKNOWN, bytes, compact, count, duration, sentence, timeInSeconds } from "./format.js";
import { historySection, readHistory } from "./history.js";
import { by, table } from "./tables.js";
import { card, heading, href, live, notice } from "./widgets.js";

const CHARTS = [
  ["Bytes written per second", bytes, "client.bytes_in"],
  ["Bytes read per second", bytes, "client.bytes_out"],
  ["Requests per second", compact, "client.requests"],
];
const TOPIC_PAGE_SIZE = 10;

const nobody = ({ monitor }) => (monitor.cluster?.may_describe === false ? "None of your clients" : "No client");
const lines = (first, second) => [h("div", first), h("div.muted", second)];

function topics(verb, names, hasMore) {
  const link = (topic) => [" ", h("a.name", { href: href("clients", { topic }) }, topic)];
  return names.length > 0 && h("div", h("span.muted", verb), names.map(link), hasMore && " …");
}

function activity(row) {
  const { new_producer_ids: producerIds, throttled_ms: throttledMs } = row.total;
  return [
    topics("writes", row.writes, row.has_more_topics),
    topics("reads", row.reads, row.has_more_topics),
    row.racks.length > 0 && h("div", `in rack ${row.racks.join(", ")}; ${bytes(row.total.cross_rack_bytes_out)} from other racks`),
    Object.entries(row.errors).map(([name, times]) => h("div", h("small", `${name}: ${count(times)}`))),
    throttledMs > 0 && h("div", `throttled for ${duration(throttledMs)}`),
    producerIds > 1 && h("div", `${count(producerIds)} producer ids`),
    !row.connections && h("div.muted", `last seen ${timeInSeconds(row.last_seen_ms)}`),
  ];
}

export function clientsPage(view) {
  const { topic } = view.parameters;
  const list = live(view, 5000, async () => {
    const { clients, warnings } = await get("clients", topic ? { topic } : {}, view.signal);
    return [warnings.map((warning) => notice(sentence(warning))), h("div.card", table(clients, {
      Client: (row) => lines(h("span.name", row.client_id || "(no id)"), row.software ?? UNKNOWN),
      User: (row) => lines(row.user, row.address),
      Activity: activity,
      "#Connections": {
        cell: (row) => lines(count(row.connections), `${compact(row.total.new_connections)} opened`),
        value: (row) => row.connections,
      },
      "#Requests": {
        cell: (row) => lines(`${compact(row.per_second.requests)}/s`, compact(row.total.requests)),
        value: (row) => row.per_second.requests,
      },
      "#In": {
        cell: (row) => lines(`${bytes(row.per_second.bytes_in)}/s`, bytes(row.total.bytes_in)),
        value: (row) => row.per_second.bytes_in,
      },
      "#Out": {
        cell: (row) => lines(`${bytes(row.per_second.bytes_out)}/s`, bytes(row.total.bytes_out)),
        value: (row) => row.per_second.bytes_out,
      },
      "#Peak": {
        cell: (row) => row.peak_at_ms && lines(`${bytes(row.peak_bytes_per_second)}/s`, timeInSeconds(row.peak_at_ms)),
        value: (row) => row.peak_bytes_per_second,
      },
    }, topic ? `${nobody(view)} has written or read this topic since the brokers started.` : "No client has connected."))];
  });
  if (topic) return [heading(topic, { parent: "Clients" }), list];
  return [heading("Clients"), list, historySection(readHistory(view, { charts: CHARTS, filters: [{ kind: "client" }] }))];
}

/** Who has written and read a topic since the brokers started. */
export function topicClients(view, topic) {
  return live(view, 5000, async () => {
    const { clients, warnings } = await get("clients", { topic }, view.signal).catch((error) => {
      if (error.status === 400) return { warnings: [error.message] };
      throw error;
    });
    const side = (title, verb, traffic) => card(title, table(clients.filter((row) => row.total[traffic] > 0), {
      Client: (row) => h("a.name", { href: href("clients", { topic }) }, row.client_id || "(no id)"),
      User: (row) => lines(row.user, row.address),
      "#Now": by((row) => row.per_second[traffic], (rate) => `${bytes(rate)}/s`),
      "#Total": by((row) => row.total[traffic], bytes),
    }, `${nobody(view)} has ${verb} this topic since the brokers started.`, { id: title.toLowerCase(), size: TOPIC_PAGE_SIZE }));
    return [
      warnings.map((warning) => notice(warning)),
      clients && h("div.columns", side("Writers", "written", "bytes_in"), side("Readers", "read", "bytes_out")),
    ];
  });
}

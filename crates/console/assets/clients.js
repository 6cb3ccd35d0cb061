// Who uses the cluster or a topic, the noisiest first.

import { get } from "./api.js";
import { h } from "./dom.js";
import { UNKNOWN, bytes, compact, count, duration, sentence, time } from "./format.js";
import { heading, href, live, notice, pagedTable } from "./widgets.js";

const seconds = (ms) => time(ms).slice(0, -4);
const lines = (first, second) => [h("div", first), h("div.muted", second)];

function topics(verb, names, hasMore) {
  const link = (topic) => [" ", h("a.name", { href: href("clients", { topic }) }, topic)];
  return names.length > 0 && h("div", h("span.muted", verb), names.map(link), hasMore && " …");
}

export function clientsPage(view) {
  const { topic } = view.parameters;
  const list = live(view, 5000, async () => {
    const { clients, warnings } = await get("clients", topic ? { topic } : {}, view.signal);
    return [warnings.map((warning) => notice(sentence(warning))), h("div.card", pagedTable(view, list.refresh, clients, {
      Client: (row) => lines(h("span.name", row.client_id || "(no id)"), row.software ?? UNKNOWN),
      User: (row) => lines(h("span.name", row.user), row.address),
      Topics: (row) => [topics("writes", row.writes, row.has_more_topics), topics("reads", row.reads, row.has_more_topics)],
      "#Connections": (row) => lines(count(row.connections),
        `${count(row.total.new_connections)} opened, ${compact(row.per_second.new_connections)}/s`),
      "#Requests": (row) => lines(`${compact(row.per_second.requests)}/s`, compact(row.total.requests)),
      "#Records in": (row) => lines(`${compact(row.per_second.records_in)}/s`, compact(row.total.records_in)),
      "#In": (row) => lines(`${bytes(row.per_second.bytes_in)}/s`, bytes(row.total.bytes_in)),
      "#Out": (row) => lines(`${bytes(row.per_second.bytes_out)}/s`, bytes(row.total.bytes_out)),
      "#Peak": (row) => lines(`${bytes(row.peak_bytes_per_second)}/s`, seconds(row.peak_at_ms)),
      "#Producer ids": (row) => count(row.total.new_producer_ids),
      "#Throttled": (row) => (row.total.throttled_ms ? duration(row.total.throttled_ms) : UNKNOWN),
      Errors: (row) => Object.entries(row.errors).map(([name, times]) => h("div", `${name}: ${count(times)}`)),
      "Last seen": (row) => seconds(row.last_seen_ms),
    }, topic ? "No client has written or read this topic since the brokers started." : "No client has connected."))];
  });
  return [topic ? heading(topic, { parent: "Clients" }) : heading("Clients"), list];
}

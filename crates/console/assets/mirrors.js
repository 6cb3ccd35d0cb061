// The mirrors of other clusters, and their lag.
import { get } from "./api.js";
import { h } from "./dom.js";
import { UNKNOWN, count, duration } from "./format.js";
import { badge, card, heading, live, notice, pagedTable, table, topicLink } from "./widgets.js";

const TONES = { "caught up": "good", promoted: "good", paused: "warn", promoting: "warn", failing: "bad", offline: "bad", stopped: "bad" };

const LAG_COLUMNS = {
  State: ({ lag, state = lag.state }) => badge(state, TONES[state] ?? "accent"),
  "#Records behind": ({ lag }) => count(lag.records),
  "#Time behind": ({ lag }) => (lag.ms === null ? UNKNOWN : duration(lag.ms)),
  Copied: ({ name, lag }) => (lag.percent === null ? UNKNOWN
    : h("span.row", h("progress", { max: 100, value: lag.percent, "aria-label": `Copied of ${name}` }), `${lag.percent} %`)),
};

export function mirrorsPage(view) {
  const list = live(view, 2000, async () => {
    const { mirrors } = await get("mirrors", {}, view.signal);
    const topics = mirrors.flatMap((mirror) => mirror.topics.map((topic) => ({ ...topic, mirror: mirror.name })));
    const notices = (kind, tone) => mirrors.flatMap((mirror) => mirror[kind].map((text) => notice(`mirror ${mirror.name}: ${text}`, tone)));
    return [
      notices("problems", "bad"),
      notices("warnings", "warn"),
      h("div.card", table(mirrors, {
        Mirror: ({ name }) => h("span.name", name),
        Source: ({ source }) => source,
        "#Promoted topics": ({ promoted }) => count(promoted),
        ...LAG_COLUMNS,
      }, "No other cluster is mirrored. Start with: vltava mirror create")),
      topics.length > 0 && card("Read-only topics", pagedTable(view, list.refresh, topics, {
        Topic: ({ name }) => topicLink(name),
        Mirror: ({ mirror }) => mirror,
        "#Partitions": ({ partitions }) => count(partitions),
        ...LAG_COLUMNS,
      })),
    ];
  });
  return [heading("Mirrors"), list];
}

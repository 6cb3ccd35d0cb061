// The list of topics, and the form that creates one.

import { get, post } from "./api.js";
import { h } from "./dom.js";
import { forecastDialog } from "./forecast.js";
import { bytes, count } from "./format.js";
import { by, pageQuery, table } from "./tables.js";
import {
  badge, changeButton, checkbox, field, heading, href, live, pairs, remember, toast, topicLink,
} from "./widgets.js";

const LAG_MS = 4000;
/** Instead of the names of the listed topics. */
const ALL = "*";

export function topicsPage(view) {
  // The lag takes the offsets of all groups, so it arrives after the list and does not hold it up.
  let lag = { names: null, groups: [], nextAt: 0 };
  const loadLag = async (names) => {
    if (!names || (lag.names === names && performance.now() < lag.nextAt)) return;
    lag = { ...(lag.names === names ? lag : { groups: [] }), names, nextAt: Infinity };
    const [asked, started] = [lag, performance.now()];
    const found = await get("topics/lag", { ...(names !== ALL && { names }), queues: true }, view.signal).catch(() => null);
    [asked.groups, asked.isComplete] = [found?.groups ?? [], found?.warnings.length === 0];
    asked.nextAt = performance.now() + Math.max(LAG_MS, 10 * (performance.now() - started));
    if (!view.signal.aborted) list.refresh();
  };
  const list = live(view, 3000, async () => {
    const found = await get("topics", { ...pageQuery(view), internal: Boolean(view.parameters.internal) }, view.signal);
    loadLag(found.topics.length > found.page.size ? ALL : found.topics.map((topic) => topic.name).join());
    const readers = Map.groupBy(lag.groups, (group) => group.topic);
    return h("div.card", table(found.topics, {
      Name: { cell: ({ name, internal }) => h("span.row", topicLink(name), internal && badge("internal")), value: ({ name }) => name },
      State: { cell: state, value: (topic) => (topic.offline ? "offline" : topic.under_replicated ? "under-replicated" : null) },
      "#Partitions": by((topic) => topic.partitions, count),
      "#Replicas": by((topic) => topic.replicas, count),
      "#Records": by((topic) => topic.records, count),
      "#Size": by((topic) => topic.size, bytes),
      "#Groups": by(({ name }) => readers.get(name)?.length ?? (lag.isComplete ? 0 : null), count),
      "#Largest lag": by(({ name }) => largest(readers.get(name) ?? []), count),
    }, "There are no topics yet.", {
      noun: "topics",
      controls: () => [
        checkbox("Show internal topics", { checked: Boolean(view.parameters.internal), onchange }),
        lag.names === ALL && lag.isComplete === undefined && h("span.muted", "Loading groups and lag…"),
      ],
      remote: { page: found.page, reload: list.refresh },
    }));
  });
  const onchange = (event) => {
    remember(view, { internal: event.target.checked, page: null });
    list.refresh();
  };
  return [heading("Topics", { actions: changeButton("Create topic", createTopic, { class: "primary" }) }), list];
}

function state({ offline, under_replicated }) {
  if (offline) return badge(`${count(offline)} offline`, "bad");
  return under_replicated ? badge(`${count(under_replicated)} under-replicated`, "warn") : badge("In sync", "good");
}

function largest(groups) {
  const lags = groups.filter((group) => group.lag != null).map((group) => BigInt(group.lag));
  return lags.length ? lags.reduce((a, b) => (a > b ? a : b)) : null;
}

function createTopic() {
  const number = (name, max) => h("input", { name, type: "number", min: 1, max, placeholder: "Cluster default" });
  const configs = (values) => Object.fromEntries(pairs(values.configs));
  forecastDialog({
    title: "Create topic",
    action: "Create",
    change: (values) => ({ change: "create_topic", name: values.name.trim(), configs: configs(values) }),
    content: [
      field("Name", h("input", { name: "name", required: true })),
      h("div.columns", field("Partitions", number("partitions", 2 ** 31 - 1)),
        field("Replication factor", number("replicas", 2 ** 15 - 1))),
      field("Configs", h("textarea", { name: "configs", rows: 3, placeholder: "retention.ms=7d" }),
        "One name=value per line."),
    ],
    submit: async (values) => {
      const name = values.name.trim();
      await post("topics/create", {
        name,
        partitions: values.partitions ? Number(values.partitions) : null,
        replication_factor: values.replicas ? Number(values.replicas) : null,
        configs: configs(values),
      });
      toast(`Created ${name}.`);
      location.hash = href("topic", { name });
    },
  });
}

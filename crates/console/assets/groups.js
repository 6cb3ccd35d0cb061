// Groups: the list, one group's members and lag, and resetting its offsets.

import { get, post } from "./api.js";
import { offered, previewDialog } from "./changes.js";
import { h } from "./dom.js";
import { deletionDialog, effects } from "./forecast.js";
import { UNKNOWN, compact, count, duration, latency, plural, some, time } from "./format.js";
import { historySection, readHistory } from "./history.js";
import { by, pageQuery, previewTable, table } from "./tables.js";
import { parseTime, timeField } from "./times.js";
import {
  brokerChip, card, changeButton, field, groupLink, heading, href, integer, live, notice, position, select, stateBadge,
  tile, toast, topicLink,
} from "./widgets.js";

/** Each look at retention or the history logs in again, and may be denied. The audit log records both. */
const RETENTION_MS = 30_000;

const CHARTS = [
  ["Lag in records", compact, { "group.lag": "All topics" }],
  ["Lag in time", latency, { "group.lag_ms": "Age of the oldest record" }],
  ["Records consumed per second", compact, { "group.records": "Consumed" }],
  ["Lag by topic, in records", compact, "group.topic_lag"],
];

export const PLACES = [["earliest", "Earliest"], ["latest", "Latest"], ["offset", "An offset"], ["time", "A time"]];

export const TOPICS_COLUMN = { cell: ({ topics }) => some(topics) || null, value: ({ topics }) => topics.join(", ") || null };

export function groupsPage(view) {
  const list = live(view, 2000, async () => {
    const found = await get("groups", { ...pageQuery(view), queues: true }, view.signal);
    return [found.warnings.map((warning) => notice(warning)), h("div.card", table(found.groups, {
      Name: (group) => groupLink(group),
      State: (group) => stateBadge(group.state),
      Kind: (group) => group.kind,
      Topics: TOPICS_COLUMN,
      Coordinator: (group) => brokerChip(group.coordinator),
      "#Lag in records": by((group) => group.lag, count),
      "#Lag in time": by((group) => group.lag_ms, duration),
    }, "There are no groups yet.", { noun: "groups", remote: { page: found.page, reload: list.refresh } }))];
  });
  return [heading("Groups"), list];
}

export function groupPage(view) {
  const name = view.parameters.name ?? "";
  let [retention, retentionDue, charts] = [null, 0, null];
  const loadRetention = async () => {
    retentionDue = performance.now() + RETENTION_MS;
    retention = await get("group/retention", { name }, view.signal).then((found) => found.partitions, () => null);
    if (!view.signal.aborted) await content.refresh();
  };
  const actions = offered(view, "group", name, (offers, group) => group && [
    offers.delete && changeButton("Delete group", () => deleteGroup(name), { class: "danger", ...whileEmpty(group) }),
    offers.reset && group.has_offsets && group.topics.length > 0 &&
      changeButton("Reset offsets", () => resetOffsets(name, group.topics, loadRetention), { class: "primary", ...whileEmpty(group) }),
  ]);
  const content = live(view, 1500, async () => {
    const { group, coordinator, partitions, lag, lag_ms } = await get("group", { name }, view.signal);
    if (group.kind === "share") location.replace(href("queue", { name }));
    actions.update({ ...group, topics: [...new Set(partitions.map((row) => row.topic))] });
    if (group.has_offsets && performance.now() >= retentionDue) loadRetention();
    const unread = ({ topic, partition, offset }) =>
      href("topic", { name: topic, partition: String(partition), from: "offset", at: offset });
    return [
      h("div.tiles",
        tile("State", group.state, `coordinated by broker ${coordinator}`),
        tile("Members", count(group.members.length), [group.kind, group.assignor].filter(Boolean).join(", ")),
        group.has_offsets && tile("Lag in records", count(lag), `in ${plural(partitions.length, "partition")}`),
        group.has_offsets && tile("Lag in time", duration(lag_ms), "age of the oldest unread record"),
        group.has_offsets && retentionTiles(retention)),
      group.has_offsets && (charts ??= lagCharts(view, name)),
      group.has_offsets && card("Offsets", table(partitions, {
        Topic: (row) => topicLink(row.topic),
        "#Partition": (row) => row.partition,
        "#Committed": {
          cell: (row) => row.offset && h("a", { href: unread(row), title: "Read from here" }, count(row.offset)),
          value: (row) => row.offset,
        },
        "#High watermark": by((row) => row.end, count),
        "#Lag in records": by((row) => row.lag, count),
        "#Lag in time": by((row) => row.lag_ms, duration),
        Client: (row) => row.client,
      }, "The group has no offsets.")),
      membersCard("group", group.members, { "Instance id": (member) => member.instance }),
    ];
  });
  return [heading(name, { parent: "Groups", actions }), content, historyCard(view, name)];
}

/** The history of a group or a queue. */
export function lagCharts(view, group) {
  return historySection(readHistory(view, { subject: { group }, charts: CHARTS }));
}

/** Who holds a group or a queue up now, and its latest rebalances and losses. */
export function historyCard(view, name) {
  return live(view, RETENTION_MS, async () => {
    const { problems, events, silent_nodes } = await get("group/history", { name }, view.signal);
    return problems.length + events.length > 0 && card("Rebalances and losses",
      problems.map((problem) => notice(problem)),
      silent_nodes.length > 0 && notice(`the events of these nodes are missing: ${some(silent_nodes)}`),
      table(events, {
        Time: (event) => time(event.time_ms),
        Event: (event) => (event.is_warning ? h("strong", event.message) : event.message),
      }, "No event is recorded.", { id: "history" }),
      h("p.note", h("a", { href: href("events", { group: name }) }, "All events of this group")));
  });
}

/** `rows` is null until it has loaded. */
function retentionTiles(rows) {
  if (!rows) return [tile("Missed", UNKNOWN), tile("Expires in", UNKNOWN)];
  const label = (row) => `${row.topic}-${row.partition}`;
  const overtaken = rows.filter((row) => Number(row.missed) > 0);
  const missed = overtaken.reduce((sum, row) => sum + BigInt(row.missed), 0n);
  const [first] = rows.filter((row) => row.expires_in_ms != null).sort((a, b) => a.expires_in_ms - b.expires_in_ms);
  const unknown = rows.filter((row) => !row.is_expiry_known).length;
  const notes = [first && `at the earliest, in ${label(first)}`, unknown > 0 && `unknown in ${plural(unknown, "partition")}`];
  const isNow = first?.expires_in_ms === "0";
  return [
    missed > 0n
      ? tile("Missed", count(missed), `records deleted unread in ${some(overtaken.map(label))}`, "bad")
      : tile("Missed", rows.some((row) => row.missed == null) ? UNKNOWN : "0", "records deleted unread"),
    tile("Expires in", isNow ? "now" : duration(first?.expires_in_ms),
      notes.filter(Boolean).join("; ") || "retention threatens no unread record", isNow && "warn"),
  ];
}

/** `ids` are further columns that identify a member. */
export function membersCard(owner, members, ids) {
  return card("Members", table(members, {
    Client: (member) => member.client,
    "Member id": (member) => h("code", member.id),
    ...ids,
    Host: (member) => member.host.replace(/^\//, ""),
    Assignment: ({ assignment }) => Object.entries(assignment).map(([topic, indexes]) => h("div", `${topic}: ${some(indexes, 12)}`)),
  }, `The ${owner} has no members.`, { id: "members" }));
}

/** The attributes of a button whose change the coordinator refuses while the group has members. */
export function whileEmpty({ members }) {
  return members.length > 0 && { disabled: true, title: "Stop its members first" };
}

/** The fields for the offset or time that the control `to` asks for. `read` gives the position as the API takes it. */
export function positionFields(signAdvice) {
  const [number, moment] = [field("Number", h("input", { name: "number" })), timeField()];
  number.hidden = moment.hidden = true;
  return {
    content: [number, moment],
    adjust: (controls) => {
      const to = controls.to.value;
      [number.hidden, moment.hidden] = [!["offset", "shift"].includes(to), to !== "time"];
      controls.number.placeholder = to === "shift" ? "1 skips a record, and -1 goes back one" : "";
    },
    read: ({ to, ...values }) => {
      const readers = {
        time: () => parseTime(values.time),
        offset: () => position(values.number, signAdvice),
        shift: () => integer(values.number, "shift"),
      };
      return { to, value: readers[to]?.() };
    },
  };
}

/** Commits the previewed offsets of a group or a queue. */
export function resetOffsets(name, topics, refresh, note) {
  const target = positionFields(': to move by this many records, choose "Shift by"');
  previewDialog({
    title: `Reset the offsets of ${name}`,
    action: "Reset offsets",
    content: [
      note && h("p", note),
      h("div.columns",
        field("Topic", select({ name: "topic" }, [["", "All with offsets"], ...topics])),
        field("Partitions", h("input", { name: "partitions", placeholder: "All" }))),
      field("Reset to", select({ name: "to" }, [...PLACES, ["shift", "Shift by"]])),
      target.content,
    ],
    adjust: target.adjust,
    preview: (values) => {
      const partitions = readPartitions(values.partitions);
      if (partitions.length > 0 && !values.topic && topics.length > 1) throw new Error("choose the topic of these partitions");
      return post("group/preview", { name, topic: values.topic || null, partitions, ...target.read(values) });
    },
    show: ({ partitions, warnings, forecast }) => [warnings.map((warning) => notice(warning)), effects(forecast), previewTable(partitions, {
      Partition: (row) => `${row.topic}-${row.partition}`,
      "#Now": by((row) => row.old, count),
      "#New": by((row) => row.new, (value) => h("strong", count(value))),
      "#Change": by((row) => row.old && BigInt(row.new) - BigInt(row.old),
        (change) => change?.toLocaleString("en-US", { signDisplay: "exceptZero" })),
      "#New lag": by((row) => BigInt(row.end) - BigInt(row.new), count),
    }, "Nothing would change.")],
    apply: async (_, { partitions, basis }) => {
      await post("group/reset", { name, basis, offsets: partitions.map((row) => [row.topic, row.partition, row.new]) });
      toast(`Reset the offsets of ${plural(partitions.length, "partition")}.`);
      await refresh();
    },
  });
}

function readPartitions(text) {
  const words = text.split(/[\s,]+/).filter(Boolean);
  if (!words.every((word) => /^\d{1,9}$/.test(word))) throw new Error("enter partitions as numbers, such as 3 or 0, 2");
  return words.map(Number);
}

function deleteGroup(name) {
  deletionDialog({
    title: "Delete group",
    change: { change: "delete_group", name },
    content: h("p", "This deletes ", h("strong.name", name), " and its committed offsets. It cannot be undone."),
    submit: async () => {
      await post("group/delete", { name });
      location.hash = href("groups");
    },
  });
}

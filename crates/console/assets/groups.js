// Groups: the list, one group's members and lag, and resetting its offsets.

import { get, post } from "./api.js";
import { offered, previewDialog } from "./changes.js";
import { h } from "./dom.js";
import { UNKNOWN, count, duration, plural, some, time } from "./format.js";
import { parseTime, timeField } from "./times.js";
import {
  brokerChip, card, changeButton, dialog, field, filter, groupLink, heading, href, integer, live, notice, pagedTable, pager,
  select, stateBadge, table, tile, toast, topicLink,
} from "./widgets.js";

/** Each look at retention or the history logs in again, and may be denied. The audit log records both. */
const RETENTION_MS = 30_000;

export const PLACES = [["earliest", "Earliest"], ["latest", "Latest"], ["offset", "An offset"], ["time", "A time"]];

export function groupsPage(view) {
  const list = live(view, 2000, async () => {
    const { q = "", page } = view.parameters;
    const found = await get("groups", { q, page: page || 0, queues: true }, view.signal);
    return [found.warnings.map((warning) => notice(warning)), h("div.card", table(found.groups, {
      Name: (group) => groupLink(group),
      State: (group) => stateBadge(group.state),
      Kind: (group) => group.kind,
      Topics: (group) => some(group.topics) || UNKNOWN,
      Coordinator: (group) => brokerChip(group.coordinator),
      "#Lag in records": (group) => count(group.lag),
      "#Lag in time": (group) => duration(group.lag_ms),
    }, q ? "No group matches." : "There are no groups yet."), pager(view, found.page, list.refresh))];
  });
  return [heading("Groups"), h("div.row", filter(view, "Filter groups", list.refresh)), list];
}

export function groupPage(view) {
  const name = view.parameters.name ?? "";
  let [retention, retentionDue] = [null, 0];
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
      group.has_offsets && card("Offsets", pagedTable(view, content.refresh, partitions, {
        Topic: (row) => topicLink(row.topic),
        "#Partition": (row) => row.partition,
        "#Committed": (row) => row.offset && h("a", { href: unread(row), title: "Read from here" }, count(row.offset)),
        "#High watermark": (row) => count(row.end),
        "#Lag in records": (row) => count(row.lag),
        "#Lag in time": (row) => duration(row.lag_ms),
        Client: (row) => row.client,
      }, "The group has no offsets.")),
      membersCard("group", group.members, { "Instance id": (member) => member.instance }),
    ];
  });
  return [heading(name, { parent: "Groups", actions }), content, historyCard(view, name)];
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
      }, "No event is recorded."),
      h("p", h("a", { href: href("events", { group: name }) }, "All events of this group")));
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
  }, `The ${owner} has no members.`));
}

/** The attributes of a button whose change the coordinator refuses while the group has members. */
export function whileEmpty({ members }) {
  return members.length > 0 && { disabled: true, title: "Stop its members first" };
}

/** The fields for the offset or time that the control `to` asks for. `read` gives the position as the API takes it. */
export function positionFields() {
  const [number, moment] = [field("Number", h("input", { name: "number" })), timeField()];
  number.hidden = moment.hidden = true;
  return {
    content: [number, moment],
    adjust: (controls) => {
      const to = controls.to.value;
      [number.hidden, moment.hidden] = [!["offset", "shift"].includes(to), to !== "time"];
      controls.number.placeholder = to === "shift" ? "A negative shift goes back" : "";
    },
    read: ({ to, ...values }) =>
      ({ to, value: to === "time" ? parseTime(values.time) : number.hidden ? undefined : integer(values.number, to) }),
  };
}

/** Commits the previewed offsets of a group or a queue. */
export function resetOffsets(name, topics, refresh, note) {
  const position = positionFields();
  previewDialog({
    title: `Reset the offsets of ${name}`,
    action: "Reset offsets",
    content: [
      note && h("p", note),
      h("div.columns",
        field("Topic", select({ name: "topic" }, [["", "All with offsets"], ...topics])),
        field("Reset to", select({ name: "to" }, [...PLACES, ["shift", "Shift by"]]))),
      position.content,
    ],
    adjust: position.adjust,
    preview: (values) => post("group/preview", { name, topic: values.topic || null, ...position.read(values) }),
    show: ({ partitions, warnings }) => [warnings.map((warning) => notice(warning)), h("div.preview", table(partitions, {
      Partition: (row) => `${row.topic}-${row.partition}`,
      "#Now": (row) => count(row.old),
      "#New": (row) => h("strong", count(row.new)),
      "#Change": (row) => row.old && (BigInt(row.new) - BigInt(row.old)).toLocaleString("en-US", { signDisplay: "exceptZero" }),
      "#New lag": (row) => count(BigInt(row.end) - BigInt(row.new)),
    }, "Nothing would change."))],
    apply: async (_, { partitions, basis }) => {
      await post("group/reset", { name, basis, offsets: partitions.map((row) => [row.topic, row.partition, row.new]) });
      toast(`Reset the offsets of ${plural(partitions.length, "partition")}.`);
      await refresh();
    },
  });
}

function deleteGroup(name) {
  dialog({
    title: "Delete group",
    action: "Delete",
    isDangerous: true,
    content: h("p", "This deletes ", h("strong.name", name), " and its committed offsets. It cannot be undone."),
    submit: async () => {
      await post("group/delete", { name });
      location.hash = href("groups");
    },
  });
}

// Groups: the list, one group's members and lag, and resetting its offsets.

import { get, post } from "./api.js";
import { h, render } from "./dom.js";
import { UNKNOWN, count, duration, plural, some } from "./format.js";
import { parseTime, timeField } from "./times.js";
import {
  brokerChip, card, changeButton, dialog, field, filter, groupLink, heading, href, integer, live, notice, pagedTable, pager,
  select, stateBadge, table, tile, toast, topicLink,
} from "./widgets.js";

const TARGETS = [["earliest", "Earliest"], ["latest", "Latest"], ["offset", "An offset"], ["time", "A time"], ["shift", "Shift by"]];

export function groupsPage(view) {
  const list = live(view, 2000, async () => {
    const { q = "", page } = view.parameters;
    const found = await get("groups", { q, page: page || 0 }, view.signal);
    return [found.warnings.map((warning) => notice(warning)), h("div.card", table(found.groups, {
      Name: (group) => groupLink(group.name),
      State: (group) => stateBadge(group.state),
      Protocol: (group) => group.protocol,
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
  let topics = [];
  const content = live(view, 1500, async () => {
    const { group, coordinator, partitions, lag, lag_ms } = await get("group", { name }, view.signal);
    topics = [...new Set(partitions.map((row) => row.topic))];
    const unread = ({ topic, partition, offset }) =>
      href("topic", { name: topic, partition: String(partition), from: "offset", at: offset });
    return [
      h("div.tiles",
        tile("State", group.state, `coordinated by broker ${coordinator}`),
        tile("Members", count(group.members.length), [group.protocol, group.assignor].filter(Boolean).join(", ")),
        tile("Lag in records", count(lag), `in ${plural(partitions.length, "partition")}`),
        tile("Lag in time", duration(lag_ms), "age of the oldest unread record")),
      card("Offsets", pagedTable(view, content.refresh, partitions, {
        Topic: (row) => topicLink(row.topic),
        "#Partition": (row) => row.partition,
        "#Committed": (row) => row.offset && h("a", { href: unread(row), title: "Read from here" }, count(row.offset)),
        "#High watermark": (row) => count(row.end),
        "#Lag in records": (row) => count(row.lag),
        "#Lag in time": (row) => duration(row.lag_ms),
        Client: (row) => row.client,
      }, "The group has no offsets.")),
      card("Members", table(group.members, {
        Client: (member) => member.client,
        "Member id": (member) => h("code", member.id),
        "Instance id": (member) => member.instance,
        Host: (member) => member.host.replace(/^\//, ""),
        Assignment: ({ assignment }) =>
          Object.entries(assignment).map(([topic, indexes]) => h("div", `${topic}: ${some(indexes, 12)}`)),
      }, "The group has no members.")),
    ];
  });
  const actions = [
    changeButton("Delete group", () => deleteGroup(name), { class: "danger" }),
    changeButton("Reset offsets", () => resetOffsets(name, topics, content.refresh), { class: "primary" }),
  ];
  return [heading(name, { parent: "Groups", actions }), content];
}

/** The first submit previews. The second commits the previewed offsets, unless the form changed in between. */
function resetOffsets(name, topics, refresh) {
  const preview = h("div.preview");
  const number = field("Number", h("input", { name: "number", placeholder: "A negative shift goes back" }));
  const moment = timeField();
  let [previewed, edits] = [null, 0];
  const target = (values) => {
    if (values.to === "time") return parseTime(values.time);
    return number.hidden ? undefined : integer(values.number, values.to);
  };
  const form = dialog({
    title: `Reset the offsets of ${name}`,
    action: "Preview",
    content: [
      h("div.columns",
        field("Topic", select({ name: "topic" }, [["", "All with offsets"], ...topics])),
        field("Reset to", select({ name: "to" }, TARGETS))),
      number, moment, preview,
    ],
    submit: async (values) => {
      if (previewed) {
        await post("group/reset", { name, offsets: previewed.map((row) => [row.topic, row.partition, row.new]) });
        toast(`Reset the offsets of ${plural(previewed.length, "partition")}.`);
        return refresh();
      }
      const asked = edits;
      const { partitions } = await post("group/preview", { name, topic: values.topic || null, to: values.to, value: target(values) });
      if (asked === edits) showPreview(partitions);
      return false;
    },
  });
  const showPreview = (rows) => {
    previewed = rows;
    form.querySelector(".primary").textContent = rows ? "Reset offsets" : "Preview";
    number.hidden = !["offset", "shift"].includes(form.elements.to.value);
    moment.hidden = form.elements.to.value !== "time";
    render(preview, rows && table(rows, {
      Partition: (row) => `${row.topic}-${row.partition}`,
      "#Now": (row) => count(row.old),
      "#New": (row) => h("strong", count(row.new)),
      "#Change": (row) => row.old && (BigInt(row.new) - BigInt(row.old)).toLocaleString("en-US", { signDisplay: "exceptZero" }),
      "#New lag": (row) => count(BigInt(row.end) - BigInt(row.new)),
    }, "Nothing would change."));
  };
  form.oninput = () => {
    edits++;
    showPreview(null);
  };
  showPreview(null);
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

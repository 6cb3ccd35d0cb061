// One topic: its records, history, partitions, consumers and configuration.

import { get, post } from "./api.js";
import { offered } from "./changes.js";
import { topicClients } from "./clients.js";
import { configsTab } from "./configs.js";
import { h } from "./dom.js";
import { deletionDialog, forecastDialog } from "./forecast.js";
import { bytes, compact, count, duration } from "./format.js";
import { readHistory } from "./history.js";
import { produceRecord } from "./produce.js";
import { purgeRecords } from "./purge.js";
import { recordsTab } from "./records.js";
import { by, table } from "./tables.js";
import {
  badge, brokerChip, changeButton, field, groupLink, heading, href, live, notice, stateBadge, tabs, toast,
} from "./widgets.js";

const CHARTS = [
  ["Records written per second", compact, { "topic.records_in": "Written" }],
  ["Bytes per second", bytes, { "topic.bytes_in": "Written", "topic.bytes_out": "Read" }],
  ["Records per second by writer", compact, "writer.records_in"],
  ["Bytes per second by reader", bytes, "reader.bytes_out"],
  ["Busiest partitions, in records per second", compact, "partition.records_in"],
  ["Lag by group, in records", compact, "group.topic_lag"],
  ["Size", bytes, { "topic.size": "On the leaders' disks" }],
];

export function topicPage(view) {
  const name = (view.parameters.name ??= "");
  const pages = {
    Records: recordsTab, History: historyTab, Partitions: partitionsTab, Consumers: consumersTab, Configuration: topicConfigsTab,
  };
  const [navigation, content] = tabs(view, { name }, pages);
  const actions = offered(view, "topic", name, (offers) => [
    offers.mirror && h("a", { href: href("mirror", { name: offers.mirror }) }, `Read-only copy in mirror ${offers.mirror}`),
    offers.delete && changeButton("Delete topic", () => deleteTopic(name, offers), { class: "danger" }),
    offers.purge && changeButton("Purge records", () => purgeRecords(name, view.parameters.partition, () => content.restart?.()), { class: "danger" }),
    offers.produce && changeButton("Produce record", () => produceRecord(name, offers, () => content.refresh?.()), { class: "primary" }),
  ]);
  const events = h("a", { href: href("events", { topic: name }) }, "Events");
  return [heading(name, { parent: "Topics", actions: [events, actions] }), navigation, content];
}

function historyTab(view) {
  const topic = view.parameters.name;
  const { controls, cards, timeline } = readHistory(view, { subject: { topic }, charts: CHARTS });
  return h("div.stack", controls, h("div.charts", cards.slice(0, 2)), topicClients(view, topic), h("div.charts", cards.slice(2), timeline));
}

function partitionsTab(view) {
  const { name } = view.parameters;
  const add = offered(view, "topic", name, (offers, current) =>
    offers.add_partitions && current && changeButton("Add partitions", () => addPartitions(name, current)));
  const list = live(view, 1000, async () => {
    const { partitions, warnings } = await get("topic", { name }, view.signal);
    add.update(partitions.length);
    const size = by((partition) => partition.size, bytes);
    const sizes = partitions.every((partition) => partition.remote_size === null) ? { "#Size": size } : {
      "#Local start offset": by((partition) => partition.local_start, count),
      "#Local size": size,
      "#Remote size": by((partition) => partition.remote_size, bytes),
    };
    const logs = partitions.some((partition) => partition.verdicts) ? { Logs: ({ verdicts }) => verdicts?.map(logVerdict) } : {};
    const rows = table(partitions, {
      Partition: ({ index }) => h("a", { href: href("topic", { name, partition: String(index) }) }, index),
      Leader: ({ leader }) => (leader < 0 ? badge("Offline", "bad") : brokerChip(leader)),
      Replicas: ({ replicas, isr }) => h("span.row", replicas.map((id) => brokerChip(id, isr.includes(id))),
        isr.length < replicas.length && badge(`${isr.length} of ${replicas.length} in sync`, "warn")),
      ...logs,
      "#Leader epoch": (partition) => partition.epoch,
      "#Start offset": by((partition) => partition.start, count),
      "#High watermark": by((partition) => partition.end, count),
      ...sizes,
    });
    return [warnings.map((warning) => notice(warning)), h("div.card", rows)];
  });
  return [list, h("div", add)];
}

function logVerdict({ broker, candidate, verdict, end, epoch }) {
  const position = [candidate && "candidate", end !== null && `ends at ${count(end)}`, epoch !== null && `epoch ${epoch}`].filter(Boolean).join(", ");
  return h("div.row", brokerChip(broker), badge(verdict.replaceAll("-", " "), verdict === "complete" ? "good" : "warn"), position);
}

function consumersTab(view) {
  const list = live(view, 3000, async () => {
    const { groups, warnings } = await get("topics/lag", { names: view.parameters.name, queues: true }, view.signal);
    return [warnings.map((warning) => notice(warning)), h("div.card", table(groups, {
      Group: (group) => groupLink(group),
      Kind: (group) => group.kind,
      State: (group) => stateBadge(group.state),
      "#Lag in records": by((group) => group.lag, count),
      "#Lag in time": by((group) => group.lag_ms, duration),
    }, "No group or queue has offsets in this topic."))];
  });
  return list;
}

function topicConfigsTab(view) {
  const { name } = view.parameters;
  return configsTab(view, {
    kind: "topic",
    load: () => get("topic/configs", { name }, view.signal),
    target: () => ({ name }),
    resets: { topic: "The topic will use the broker's value." },
  });
}

function addPartitions(name, current) {
  const input = h("input", { name: "count", type: "number", min: current + 1, value: current + 1, required: true });
  forecastDialog({
    title: "Add partitions",
    action: "Add",
    content: field("New number of partitions", input, "The number cannot be lowered."),
    change: (values) => ({ change: "partitions", name, count: Number(values.count) }),
    submit: (values) => post("topic/partitions", { name, count: Number(values.count) }),
  });
}

function deleteTopic(name, { mirror }) {
  deletionDialog({
    title: "Delete topic",
    change: { change: "delete_topic", name },
    content: [
      h("p", "This deletes ", h("strong.name", name), " and all its records. It cannot be undone."),
      mirror && h("p", `While mirror ${mirror} runs and selects it, it is copied again from what the source still has.`),
      name === "_schemas" && h("p", "It holds the schema registry. Records with a schema can then no longer be decoded."),
    ],
    fields: field("Type the topic's name", h("input", { name: "confirmation", required: true, autocapitalize: "off" })),
    submit: async ({ confirmation }) => {
      await post("topic/delete", { name, confirmation });
      toast(`Deleted ${name}.`);
      location.hash = href("topics");
    },
  });
}

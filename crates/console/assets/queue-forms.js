// The forms that create, configure, delete and redrive a queue.

import { post } from "./api.js";
import { announce, previewDialog, remarks } from "./changes.js";
import { h } from "./dom.js";
import { deletionDialog } from "./forecast.js";
import { count } from "./format.js";
import { PLACES, positionFields } from "./groups.js";
import { by, previewTable } from "./tables.js";
import { checkbox, dialog, field, href, integer, notice, pairs, position, select, toast } from "./widgets.js";

export const DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name";

/** The API's name, the label and the group config of each. */
const NUMBERS = [
  ["delivery_limit", "Delivery limit", "share.delivery.count.limit"],
  ["lock_ms", "Lock", "share.record.lock.duration.ms"],
  ["backoff_ms", "First back-off", "vltava.share.redelivery.backoff.ms"],
  ["max_backoff_ms", "Longest back-off", "vltava.share.redelivery.backoff.max.ms"],
];

const isDuration = (name) => name.endsWith("_ms");
const words = (text) => text.split(/[\s,]+/).filter(Boolean);

export function createQueue() {
  const start = positionFields();
  const form = dialog({
    title: "Create queue",
    action: "Create",
    content: [
      h("div.columns",
        field("Name", h("input", { name: "name", required: true })),
        field("Start at", select({ name: "to", onchange: () => start.adjust(form.elements) }, PLACES))),
      start.content,
      field("Topics", h("input", { name: "topics", required: true }), "Separated by commas. They must exist."),
      settingsFields({ [DEAD_LETTER_TOPIC]: "dlq.NAME" }),
    ],
    submit: async (values) => {
      const name = values.name.trim();
      const queue = { name, topics: words(values.topics), ...start.read(values), settings: readSettings(values) };
      announce(await post("queues/create", queue), href("queue", { name }));
    },
  });
}

export function configureQueue(name, configs, refresh) {
  dialog({
    title: `Configure ${name}`,
    action: "Save",
    content: [h("p.muted", "An empty field keeps its value."), settingsFields(configs)],
    submit: async (values) => {
      announce(await post("queue/configure", { name, settings: readSettings(values) }));
      toast(`Configured ${name}.`);
      refresh();
    },
  });
}

export function deleteQueue(name) {
  deletionDialog({
    title: "Delete queue",
    change: { change: "delete_group", name },
    content: h("p", "This deletes ", h("strong.name", name), " and its progress. It cannot be undone. Its topics, dead letters and settings stay."),
    submit: async () => {
      await post("queue/delete", { name });
      location.hash = href("queues");
    },
  });
}

export function redrive(name, currentTopic, refresh) {
  const offset = (text) => (text.trim() ? position(text) : null);
  const request = (values, dry_run) => ({
    name,
    dry_run,
    dead_letter_topic: values.topic.trim() || null,
    to_topic: values.to.trim() || null,
    from_offset: offset(values.from),
    until_offset: offset(values.until),
    rate: values.rate ? Number(values.rate) : null,
    skip: words(values.skip).map(readLetter),
    skip_failed: Boolean(values.skip_failed),
    allowed_topics: words(values.allowed),
    allow_compacted: Boolean(values.allow_compacted),
  });
  previewDialog({
    title: `Redrive ${name}`,
    action: "Send",
    content: [
      h("p", "This sends the dead letters back to their partitions, each once. Other groups that read those topics get the records again."),
      field("Dead-letter topic", h("input", { name: "topic", placeholder: currentTopic })),
      field("Skip for good", h("input", { name: "skip", placeholder: "0:42, 0:57" }), "The partitions and offsets of dead letters."),
      h("div.columns", [field("From offset", h("input", { name: "from" })), field("Until offset", h("input", { name: "until" }))]),
      h("div.columns", [
        field("To topic", h("input", { name: "to", placeholder: "Their own" })),
        field("Records per second", h("input", { name: "rate", type: "number", min: 1, max: 2 ** 31 - 1, placeholder: "Unlimited" })),
      ]),
      field("Allow topics", h("input", { name: "allowed" }), "Topics that the queue no longer reads."),
      checkbox("Allow compacted topics, where old values replace newer ones", { name: "allow_compacted" }),
      checkbox("Skip failed dead letters", { name: "skip_failed" }),
    ],
    preview: (values, run) => run("queue/redrive", request(values, true)),
    show: (found) => [redriveTable(found, "To send", previewTable), remarks(found)],
    isReady: ({ partitions }) => partitions.length > 0,
    apply: (values) => post("queue/redrive", request(values, false)).then(refresh),
  });
}

/** `show` makes the table from its rows, columns and empty text. */
export function redriveTable({ partitions, failure }, sent, show) {
  return (partitions.length > 0 || !failure) && show(partitions, {
    Partition: ({ source }) => source?.join("-"),
    [`#${sent}`]: by((row) => row.sent, (value) => h("strong", count(value))),
    "#Duplicates": by((row) => row.duplicates, count),
    "#Skipped": by((row) => row.skipped, count),
    "#Failed": by((row) => row.failed, count),
  }, "There are no new dead letters.");
}

function settingsFields(configs) {
  const numbers = NUMBERS.map(([name, label, config]) => {
    const placeholder = configs[config] ?? "Cluster default";
    return isDuration(name) ? field(label, h("input", { name, placeholder }), "Such as 500ms or 30s.")
      : field(label, h("input", { name, type: "number", min: 0, max: 2 ** 31 - 1, placeholder }));
  });
  const topic = h("input", { name: "dead_letter_topic", placeholder: configs[DEAD_LETTER_TOPIC] || "None" });
  const warning = h("div", { hidden: true },
    notice("records that are rejected or reach the delivery limit are then lost to the queue, and so are pending dead letters", "bad"));
  const onchange = ({ target: { checked } }) => {
    [topic.disabled, warning.hidden] = [checked, !checked];
  };
  return [
    h("div.columns", numbers.slice(0, 2)), h("div.columns", numbers.slice(2)),
    field("Dead-letter topic", topic, "It is created if needed."),
    checkbox("Discard failed records", { name: "discard", onchange }), warning,
    field("Other group configs", h("textarea", { name: "configs", rows: 2, placeholder: "share.isolation.level=read_committed" })),
  ];
}

function readSettings(values) {
  return {
    ...Object.fromEntries(NUMBERS.map(([name]) => [name, values[name].trim() ? (isDuration(name) ? String : Number)(values[name]) : null])),
    dead_letter_topic: values.dead_letter_topic?.trim() || null,
    no_dead_letters: Boolean(values.discard),
    configs: pairs(values.configs),
  };
}

function readLetter(text) {
  const [, partition, offset] = text.match(/^(\d{1,9}):(\d+)$/) ?? [];
  if (!offset) throw new Error(`"${text}" is not a partition and an offset, such as 0:42`);
  return [Number(partition), integer(offset, "offset")];
}

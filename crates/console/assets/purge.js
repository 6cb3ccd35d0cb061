// The form that deletes a topic's oldest records.

import { post } from "./api.js";
import { previewDialog } from "./changes.js";
import { h } from "./dom.js";
import { effects } from "./forecast.js";
import { count, plural } from "./format.js";
import { by, previewTable } from "./tables.js";
import { parseTime, timeField } from "./times.js";
import { field, position, select, toast } from "./widgets.js";

const LIMITS = [["end", "All records"], ["offset", "Before an offset"], ["time", "Before a time"]];

/** Deletes up to the previewed offsets. */
export function purgeRecords(name, partition, purged) {
  const offset = field("Offset", h("input", { name: "offset", inputmode: "numeric" }), "The record at this offset stays.");
  const moment = timeField();
  const load = async (values) => {
    const limits = { offset: () => position(values.offset), time: () => parseTime(values.time) };
    const only = values.partition ? Number(values.partition) : null;
    const found = await post("topic/purge/preview", { name, partition: only, before: values.before, value: limits[values.before]?.() });
    const partitions = found.partitions.filter((row) => row.new !== row.start);
    if (!partitions.length) throw new Error("there are no such records");
    return { ...found, partitions };
  };
  previewDialog({
    title: "Purge records",
    action: "Purge",
    isDangerous: true,
    confirmed: "topic",
    content: [
      h("div.columns",
        field("Delete", select({ name: "before" }, LIMITS)),
        field("Partition", h("input", { name: "partition", type: "number", min: 0, max: 2 ** 31 - 1, placeholder: "All", value: partition }))),
      offset, moment,
    ],
    adjust: ({ before }) => {
      [offset.hidden, moment.hidden] = ["offset", "time"].map((limit) => before.value !== limit);
    },
    preview: load,
    show: ({ partitions, forecast }) => [
      h("p", "This deletes the records of ", h("strong.name", name), " below the new start offsets. It cannot be undone."),
      effects(forecast),
      previewTable(partitions, {
        Partition: (row) => `${name}-${row.partition}`,
        "#New start offset": by((row) => row.new, count),
        "#Offsets deleted": by((row) => BigInt(row.new) - BigInt(row.start), (value) => h("strong", count(value))),
        "#Offsets left": by((row) => BigInt(row.end) - BigInt(row.new), count),
      }),
    ],
    apply: async ({ confirmation }, { topic_id, partitions }) => {
      const offsets = partitions.map((row) => [row.partition, row.new]);
      await post("topic/purge", { name, confirmation, topic_id, offsets });
      toast(`Purged ${plural(offsets.length, "partition")}.`);
      purged();
    },
  });
}

// The form that deletes a topic's oldest records.

import { post } from "./api.js";
import { h, render } from "./dom.js";
import { count, plural } from "./format.js";
import { parseTime, timeField } from "./times.js";
import { dialog, field, integer, select, table, toast } from "./widgets.js";

const LIMITS = [["end", "All records"], ["offset", "Before an offset"], ["time", "Before a time"]];

/** The first submit previews. The second deletes up to the previewed offsets, unless the form changed in between. */
export function purgeRecords(name, partition, purged) {
  const preview = h("div.preview");
  const offset = field("Offset", h("input", { name: "offset", inputmode: "numeric" }), "The record at this offset stays.");
  const moment = timeField();
  const confirmation = h("input", { name: "confirmation", autocapitalize: "off" });
  const warning = h("div.stack",
    h("p", "This deletes the records of ", h("strong.name", name), " below the new start offsets. It cannot be undone."),
    field("Type the topic's name", confirmation));
  let [previewed, edits] = [null, 0];
  const load = async (values) => {
    const limits = { offset: () => integer(values.offset, "offset"), time: () => parseTime(values.time) };
    const only = values.partition ? Number(values.partition) : null;
    const found = await post("topic/purge/preview", { name, partition: only, before: values.before, value: limits[values.before]?.() });
    const partitions = found.partitions.filter((row) => row.new !== row.start);
    if (!partitions.length) throw new Error("there are no such records");
    return { ...found, partitions };
  };
  const form = dialog({
    title: "Purge records",
    action: "Preview",
    isDangerous: true,
    content: [
      h("div.columns",
        field("Delete", select({ name: "before" }, LIMITS)),
        field("Partition", h("input", { name: "partition", type: "number", min: 0, max: 2 ** 31 - 1, placeholder: "All", value: partition }))),
      offset, moment, preview, warning,
    ],
    submit: async (values) => {
      if (!previewed) {
        const [asked, found] = [edits, await load(values)];
        if (asked === edits) showPreview(found);
        return false;
      }
      const offsets = previewed.partitions.map((row) => [row.partition, row.new]);
      await post("topic/purge", { name, confirmation: values.confirmation, topic_id: previewed.topic_id, offsets });
      toast(`Purged ${plural(offsets.length, "partition")}.`);
      purged();
    },
  });
  const showPreview = (found) => {
    previewed = found;
    form.querySelector(".solid").textContent = found ? "Purge" : "Preview";
    [offset.hidden, moment.hidden] = ["offset", "time"].map((limit) => form.elements.before.value !== limit);
    [warning.hidden, confirmation.value] = [!found, ""];
    render(preview, found && table(found.partitions, {
      Partition: (row) => `${name}-${row.partition}`,
      "#New start offset": (row) => count(row.new),
      "#Offsets deleted": (row) => h("strong", count(BigInt(row.new) - BigInt(row.start))),
      "#Offsets left": (row) => count(BigInt(row.end) - BigInt(row.new)),
    }));
    if (found) confirmation.focus();
  };
  form.oninput = ({ target }) => {
    if (target === confirmation) return;
    edits++;
    showPreview(null);
  };
  showPreview(null);
}

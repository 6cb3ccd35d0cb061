// The form that writes one record.

import { post } from "./api.js";
import { h } from "./dom.js";
import { isJson, toBase64 } from "./payload.js";
import { dialog, field, pairs, select, toast } from "./widgets.js";

export function produceRecord(topic, produced) {
  const formats = [["text", "Text"], ["json", "JSON"], ["hex", "Hex"]];
  dialog({
    title: `Produce to ${topic}`,
    action: "Produce",
    content: [
      h("div.columns",
        field("Key", h("input", { name: "key", placeholder: "null" })),
        field("Key format", select({ name: "keyFormat" }, formats))),
      field("Value", h("textarea", { name: "value", rows: 7, spellcheck: "false" })),
      h("div.columns",
        field("Value format", select({ name: "valueFormat" }, [...formats, ["null", "Null (tombstone)"]])),
        field("Partition", h("input", { name: "partition", type: "number", min: 0, max: 2 ** 31 - 1, placeholder: "By key" }))),
      field("Headers", h("textarea", { name: "headers", rows: 2, spellcheck: "false" }), "One name=value per line."),
    ],
    submit: async (values) => {
      const { partition, offset } = await post("produce", {
        topic,
        partition: values.partition ? Number(values.partition) : null,
        key: values.key ? encode(values.key, values.keyFormat, "key") : null,
        value: encode(values.value, values.valueFormat, "value"),
        headers: pairs(values.headers),
      });
      toast(`Written to partition ${partition} at offset ${offset}.`);
      produced();
    },
  });
}

/** JSON is checked, and then sent as typed. */
function encode(text, format, what) {
  if (format === "null") {
    if (text) throw new Error("a tombstone has no value: clear the value or choose another format");
    return null;
  }
  if (format === "json" && !isJson(text)) throw new Error(`the ${what} is not valid JSON`);
  if (format !== "hex") return toBase64(new TextEncoder().encode(text));
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error(`the ${what} must be pairs of hex digits`);
  return toBase64((digits.match(/../g) ?? []).map((pair) => parseInt(pair, 16)));
}

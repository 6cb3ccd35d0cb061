// The form that writes one record.

import { post } from "./api.js";
import { h } from "./dom.js";
import { isJson, toBase64 } from "./payload.js";
import { dialog, field, pairs, select, toast } from "./widgets.js";

export function produceRecord(topic, { needs_keys }, produced) {
  const formats = [["text", "Text"], ["json", "JSON"], ["hex", "Hex"], ["schema", "JSON, encoded with a schema"]];
  const [keySchema, valueSchema] = [h("div.stack", { hidden: true }), h("div.stack", { hidden: true })];
  const offerSchema = (element, part) => (event) => {
    element.hidden = event.target.value !== "schema";
    element.replaceChildren(...(element.hidden ? [] : schemaFields(topic, part)));
  };
  dialog({
    title: `Produce to ${topic}`,
    action: "Produce",
    content: [
      h("div.columns",
        field("Key", h("input", { name: "key", required: needs_keys, placeholder: needs_keys ? "Needed for compaction" : "null" })),
        field("Key format", select({ name: "keyFormat", onchange: offerSchema(keySchema, "key") }, formats))),
      keySchema,
      field("Value", h("textarea", { name: "value", rows: 7, spellcheck: "false" })),
      h("div.columns",
        field("Value format", select({ name: "valueFormat", onchange: offerSchema(valueSchema, "value") },
          [...formats, ["null", "Null (tombstone)"]])),
        field("Partition", h("input", { name: "partition", type: "number", min: 0, max: 2 ** 31 - 1, placeholder: "By key" }))),
      valueSchema,
      field("Headers", h("textarea", { name: "headers", rows: 2, spellcheck: "false" }), "One name=value per line."),
    ],
    submit: async (values) => {
      const { partition, offset } = await post("produce", {
        topic,
        partition: values.partition ? Number(values.partition) : null,
        key: values.key ? encode(values.key, values.keyFormat, "key") : null,
        value: encode(values.value, values.valueFormat, "value"),
        key_schema: chosenSchema(values, "key"),
        value_schema: chosenSchema(values, "value"),
        headers: pairs(values.headers),
      });
      toast(`Written to partition ${partition} at offset ${offset}.`);
      produced();
    },
  });
}

function schemaFields(topic, part) {
  return [
    field(`Subject of the ${part}`, h("input", { name: `${part}Subject`, value: `${topic}-${part}`, required: true })),
    h("div.columns",
      field("Version", h("input", { name: `${part}Version`, type: "number", min: 1, max: 2 ** 31 - 1, placeholder: "Latest" })),
      field("Protobuf message", h("input", { name: `${part}Message`, placeholder: "The first" }))),
  ];
}

function chosenSchema(values, part) {
  if (values[`${part}Format`] !== "schema") return null;
  return {
    subject: values[`${part}Subject`],
    version: Number(values[`${part}Version`]) || null,
    message: values[`${part}Message`].trim() || null,
  };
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

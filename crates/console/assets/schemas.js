// The subjects of the schema registry, and one subject's versions with their differences.

import { get } from "./api.js";
import { h } from "./dom.js";
import { count, sentence } from "./format.js";
import { badge, card, field, filter, heading, href, live, pager, remember, select, table, tile } from "./widgets.js";

const FORMAT_NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const RUN_TAGS = { "+": "ins", "-": "del", " ": "span" };
const REFRESH_MS = 5000;
const CONTEXT_LINES = 10;

const subjectLink = (name, version) => h("a.name", { href: href("subject", { name, version }) }, name);

export function schemasPage(view) {
  const list = live(view, REFRESH_MS, async () => {
    const { q = "", page } = view.parameters;
    const found = await get("subjects", { q, page: page || 0 }, view.signal);
    return h("div.card", table(found.subjects, {
      Subject: ({ name }) => subjectLink(name),
      Format: ({ format }) => FORMAT_NAMES[format],
      "#Latest version": ({ version }) => version,
      "#Schema id": ({ id }) => id,
    }, q ? "No subject matches." : "There are no schemas yet."), pager(view, found.page, list.refresh));
  });
  return [heading("Schemas"), h("div.row.gaps", filter(view, "Filter subjects", list.refresh)), list];
}

export function subjectPage(view) {
  const { name = "" } = view.parameters;
  const choose = (changes) => {
    remember(view, changes);
    content.refresh();
  };
  const content = live(view, REFRESH_MS, async () => {
    const { version, base } = view.parameters;
    const query = { name, ...(version && version !== "latest" && { version }), ...(base && { base }) };
    const found = await get("subject", query, view.signal);
    const isUnchanged = found.base && found.runs.every(([sign]) => sign === " ");
    const title = found.base ? `Changes from version ${found.base} to ${found.version}` : `Version ${found.version}`;
    return [
      h("div.tiles", tile("Format", FORMAT_NAMES[found.format]), tile("Schema id", found.id),
        tile("Versions", count(found.versions.length)), tile("Compatibility", found.compatibility.replace("_", " "))),
      versionChoice(found, choose),
      isUnchanged && h("p.muted", "The texts are equal. The versions can differ in references, metadata or rules."),
      card(title, h("pre.document.diff", { tabindex: 0 }, found.runs.map(([sign, text]) =>
        h(RUN_TAGS[sign], found.base ? folded(sign, text).replace(/[^\n]*\n/g, `${sign} $&`) : text)))),
      references(found),
    ];
  });
  return [heading(name, { parent: "Schemas" }), content];
}

/** The line under a key or value that carries a schema id. */
export function schemaNote(schema) {
  if (!schema) return null;
  const { id, format, error } = schema;
  return h("p.muted", error ? sentence(`not decoded with schema ${id}: ${error}`) : `${FORMAT_NAMES[format]}, schema ${id}`);
}

/** A long unchanged run keeps only its ends. */
function folded(sign, text) {
  const lines = text.match(/[^\n]*\n/g) ?? [];
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (sign !== " " || hidden < CONTEXT_LINES) return text;
  return lines.toSpliced(CONTEXT_LINES, hidden, `… ${count(hidden)} unchanged lines\n`).join("");
}

function versionChoice({ versions, version, base }, choose) {
  const others = versions.filter((other) => other !== version);
  // A list whose options move is replaced, because the browser would keep the chosen position.
  return h("div.row.gaps",
    field("Version", select({
      "data-key": versions.join(), onchange: (event) => choose({ version: event.target.value, base: null }),
    }, versions.toReversed(), version)),
    field("Compare with", select({
      "data-key": others.join(), onchange: (event) => choose({ base: event.target.value }),
    }, [[0, "Nothing"], ...others.toReversed()], base ?? 0)));
}

function references({ references: current, base_references: earlier }) {
  const lacks = (list, reference) => list.every((other) => JSON.stringify(other) !== JSON.stringify(reference));
  const rows = [...earlier.filter((reference) => lacks(current, reference)), ...current];
  return rows.length > 0 && card("References", table(rows, {
    Name: (row) => h("span.row", h("span.name", row.name),
      lacks(current, row) && badge("removed", "bad"), lacks(earlier, row) && badge("added", "good")),
    Subject: ({ subject, version }) => subjectLink(subject, version),
    "#Version": ({ version }) => version,
  }));
}

// The subjects of the schema registry, and one subject's versions with their differences.

import { get } from "./api.js";
import { offered } from "./changes.js";
import { h, render } from "./dom.js";
import { count, sentence } from "./format.js";
import { FORMAT_NAMES, deleteSchemas, findSchema, registerSchema, setCompatibility } from "./schema-forms.js";
import { pageQuery, table } from "./tables.js";
import {
  badge, button, card, changeButton, checkbox, field, heading, href, live, notice, remember, select, tile,
} from "./widgets.js";

const RUN_TAGS = { "+": "ins", "-": "del", " ": "span" };
const REFRESH_MS = 5000;
const CONTEXT_LINES = 10;

const subjectLink = (name, version, deleted) => h("a.name", { href: href("subject", { name, version, deleted }) }, name);

export function schemasPage(view) {
  const actions = offered(view, "cluster", "", ({ configure }, found) => found && [
    button("Find by id", findSchema),
    configure && found.offers.configure && changeButton("Default compatibility", () => setCompatibility(null, found.compatibility, list.refresh)),
    found.offers.register && changeButton("Register schema", () => registerSchema({}, (name) => location.assign(href("subject", { name }))), { class: "primary" }),
  ]);
  const list = live(view, REFRESH_MS, async () => {
    const { deleted } = view.parameters;
    const found = await get("subjects", { ...pageQuery(view, true), deleted: Boolean(deleted) }, view.signal);
    actions.update(found);
    return h("div.card", table(found.subjects, {
      Subject: (row) => h("span.row", subjectLink(row.name, null, deleted), row.deleted && badge("deleted", "warn")),
      Format: ({ format }) => FORMAT_NAMES[format],
      "#Latest version": ({ version }) => version,
      "#Schema id": ({ id }) => id,
    }, "There are no schemas yet.", {
      noun: "subjects",
      controls: () => showDeleted(view, list.refresh),
      remote: { page: found.page, reload: list.refresh, filtersNames: true },
    }));
  });
  return [heading("Schemas", { actions }), list];
}

export function subjectPage(view) {
  const { name = "" } = view.parameters;
  const choose = (changes) => {
    remember(view, changes);
    content.refresh();
  };
  const actions = h("div.offered");
  const content = live(view, REFRESH_MS, async () => {
    const { version, base, deleted } = view.parameters;
    const query = { name, deleted: Boolean(deleted), ...(version && version !== "latest" && { version }), ...(base && { base }) };
    const found = await get("subject", query, view.signal);
    render(actions, subjectButtons({ name, ...found }, () => choose({ version: null, base: null })));
    const isUnchanged = found.base && found.runs.every(([sign]) => sign === " ");
    const title = found.base ? `Changes from version ${found.base} to ${found.version}` : `Version ${found.version}`;
    return [
      h("div.tiles", tile("Format", FORMAT_NAMES[found.format]), tile("Schema id", found.id),
        tile("Versions", count(found.versions.length)), tile("Compatibility", found.compatibility.replace("_", " "))),
      versionChoice(found, choose),
      found.deleted && notice(`version ${found.version} is soft-deleted; its records can still be decoded`),
      isUnchanged && h("p.muted", "The texts are equal. The versions can differ in references, metadata or rules."),
      card(title, h("pre.document.diff", { tabindex: 0 }, found.runs.map(([sign, text]) =>
        h(RUN_TAGS[sign], found.base ? folded(sign, text).replace(/[^\n]*\n/g, `${sign} $&`) : text)))),
      references(found),
    ];
  });
  return [heading(name, { parent: "Schemas", actions: [showDeleted(view, content.refresh), actions] }), content];
}

/** The line under a key or value that carries a schema id. */
export function schemaNote(schema) {
  if (!schema) return null;
  const { id, format, error } = schema;
  return h("p.muted", error ? sentence(`not decoded with schema ${id}: ${error}`) : `${FORMAT_NAMES[format]}, schema ${id}`);
}

function showDeleted(view, refresh) {
  const onchange = ({ target }) => {
    remember(view, { deleted: target.checked, page: null, version: null });
    refresh();
  };
  return checkbox("Show deleted", { checked: Boolean(view.parameters.deleted), onchange });
}

function subjectButtons(subject, showLatest) {
  const { name, offers, compatibility, runs } = subject;
  const text = runs.filter(([sign]) => sign !== "-").map(([, lines]) => lines).join("");
  return [
    offers.delete && changeButton("Delete", () => deleteSchemas(subject, showLatest), { class: "danger" }),
    offers.configure && changeButton("Set compatibility", () => setCompatibility(name, compatibility, showLatest)),
    offers.register && changeButton("New version", () => registerSchema({ ...subject, text }, showLatest), { class: "primary" }),
  ];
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

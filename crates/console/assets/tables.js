// The table of all pages: it filters, sorts and pages its rows, and builds elements only for those that it shows.

import { h, render } from "./dom.js";
import { UNKNOWN, count, plural } from "./format.js";
import { button, remember, select } from "./widgets.js";

const PAGE_SIZE = 100;
/** A shorter table has no filter, unless its page names one. */
const FEWEST_FILTERED_ROWS = 6;
const TYPING_MS = 120;

const collator = new Intl.Collator("en", { numeric: true });

let [view, typingTimer] = [null, null];

/** Tables keep their state in this page's address, so that it survives refreshes and can be shared. */
export function setTableView(opened) {
  view = opened;
  clearTimeout(typingTimer);
}

/** A column that shows `format(value(row))`, and sorts by the value. */
export const by = (value, format) => ({ value, cell: (row) => format(value(row)) });

/**
 * The query for a list that the server pages. It asks for all rows if the table must sort or filter them.
 * With `filtersNames`, the server applies the filter, and only to names.
 */
export function pageQuery({ parameters: { q, sort, page } }, filtersNames = false) {
  return { all: Boolean(sort || (q && !filtersNames)), page: page || 0, q: (filtersNames && q) || "" };
}

/**
 * `columns` maps a title to a function that gives a row's cell, or to `{cell, value}`, where `value(row)` is sorted and
 * filtered instead of the cell's text. A title that starts with # is that of a numeric column, whose values are not filtered.
 *
 * - `id` tells the table from the page's main one.
 * - `noun` names the rows, and gives the table a filter at any length. `controls` stand beside that.
 * - `size` is the number of rows on a page.
 * - `remote` is `{page, reload, filtersNames}` if the rows were loaded with `pageQuery`.
 */
export function table(rows, columns, empty, { id, ...options } = {}) {
  const owner = view;
  const key = (name) => (id ? `${id}.${name}` : name);
  const store = {
    get: (name) => owner.parameters[key(name)],
    set: (changes) => remember(owner, Object.fromEntries(Object.entries(changes).map(([name, value]) => [key(name), value]))),
  };
  return build(rows, columns, empty, { ...options, store, id });
}

/** A table in a form. It starts afresh each time. */
export function previewTable(rows, columns, empty) {
  const state = {};
  const store = { get: (name) => state[name], set: (changes) => Object.assign(state, changes) };
  return h("div.preview", build(rows, columns, empty, { store, isPreview: true }));
}

function build(rows, definitions, empty, { store, id, noun, controls, remote, isPreview, size = remote?.page.size ?? PAGE_SIZE }) {
  const columns = Object.entries(definitions).map(readColumn);
  const isPartial = rows.length < remote?.page.total;
  const isSortable = rows.length > 1 || isPartial;
  const [texts, orders] = [new Map(), new Map()];
  const needsAll = () => Boolean(store.get("sort") || (store.get("q") && !remote?.filtersNames));

  const change = ({ target }, changes) => {
    const neededAll = needsAll();
    store.set({ page: null, ...changes });
    if (remote?.filtersNames && "q" in changes) {
      clearTimeout(typingTimer);
      typingTimer = setTimeout(remote.reload, TYPING_MS);
    } else if (isPartial && !(neededAll && needsAll())) remote.reload();
    render(target.closest(".table"), content());
  };

  const selected = () => {
    const sort = store.get("sort") ?? "";
    if (!orders.has(sort)) orders.set(sort, sorted(rows, columns, sort));
    const words = (remote?.filtersNames ? "" : (store.get("q") ?? "")).toLowerCase().split(/\s+/).filter(Boolean);
    return orders.get(sort).filter((row) => words.every((word) => {
      if (!texts.has(row)) texts.set(row, columns.map((column) => column.text(row)).join("\n").toLowerCase());
      return texts.get(row).includes(word);
    }));
  };

  const content = () => {
    const [q, sort, found] = [store.get("q"), store.get("sort"), isPartial ? rows : selected()];
    const total = isPartial ? remote.page.total : found.length;
    const wanted = Math.max(0, Math.min(Math.floor(store.get("page")) || 0, Math.ceil(total / size) - 1));
    const index = isPartial ? remote.page.index : wanted;
    const shown = isPartial || total <= size ? found : found.slice(index * size, (index + 1) * size);
    const isLoading = isPartial && needsAll();
    const hasFilter = Boolean(noun || q || rows.length >= FEWEST_FILTERED_ROWS);
    const matches = total < rows.length && `${count(total)} of ${plural(rows.length, "row")}${isPreview ? "; all of them apply" : ""}`;
    // On a later page, nobody would see that the order leaves them out.
    const ranked = total > size && columnOf(columns, sort ?? "");
    const unknown = ranked?.isNumeric ? found.filter((row) => ranked.value(row) == null).length : 0;
    const notes = [matches, unknown > 0 && `${ranked.title} has no value in the last ${plural(unknown, "row")}`];
    return [
      h("div.table-tools", { class: !hasFilter && "narrow", hidden: !hasFilter && !isSortable },
        hasFilter && filterBox(`Filter ${noun ?? "rows"}`, q, change), controls?.(),
        isSortable && sortMenu(columns, sort, change),
        h("span.muted", isLoading ? `Loading all ${count(total)}…` : notes.filter(Boolean).join(". "))),
      shown.length === 0 ? h("p.empty", q ? "Nothing matches the filter." : empty)
        : h("div.scroll", { class: isLoading && "stale" }, h("table.list",
          h("thead", h("tr", columns.map((column) => header(column, sort, isSortable && change)))),
          h("tbody", shown.map((row) => line(row, columns))))),
      total > size && pager(index, size, total, change),
    ];
  };
  // The key keeps a refresh from turning another table, with its typed filter, into this one.
  return h("div.table", { "data-key": id ?? columns[0].title }, content());
}

function readColumn([name, definition]) {
  const [title, isNumeric] = [name.replace(/^#/, ""), name.startsWith("#")];
  const { cell = definition, value = (row) => textOf(cell(row)) } = definition;
  const isFiltered = title && !(isNumeric && definition.value);
  return { title, isNumeric, cell, value, text: (row) => (isFiltered ? (value(row) ?? "") : "") };
}

function textOf(content) {
  if (content == null || content === false) return null;
  if (content instanceof Text) return content.data;
  const parts = content instanceof Node ? [...content.childNodes] : content;
  return Array.isArray(parts) ? parts.map(textOf).filter((text) => text != null).join(" ") : content;
}

/** `sort` is a title, after a minus sign for descending order. */
function columnOf(columns, sort) {
  return columns.find(({ title }) => title && title === sort.replace(/^-/, ""));
}

/** Unknown values come last in both directions. */
function sorted(rows, columns, sort) {
  const column = columnOf(columns, sort);
  if (!column) return rows;
  const exact = (value) => (typeof value === "string" && /^-?\d+$/.test(value) ? BigInt(value) : value);
  const compare = (a, b) => (typeof a === "string" || typeof b === "string" ? collator.compare(a, b) : (a > b) - (a < b));
  const sign = sort.startsWith("-") ? -1 : 1;
  const keyed = rows.map((row) => ({ row, key: column.isNumeric ? exact(column.value(row)) : column.value(row) }));
  keyed.sort((a, b) => (a.key == null || b.key == null ? (a.key == null) - (b.key == null) : sign * compare(a.key, b.key)));
  return keyed.map(({ row }) => row);
}

/** The orders that clicks on a title go through. Numbers begin with the largest. */
function ordersOf({ title, isNumeric }) {
  return isNumeric ? [`-${title}`, title] : [title, `-${title}`];
}

function header(column, sort, change) {
  const { title, isNumeric } = column;
  const [first, second] = ordersOf(column);
  const next = sort === first ? second : sort === second ? null : first;
  const direction = title && (sort === title ? "ascending" : sort === `-${title}` && "descending");
  return h("th", { class: isNumeric && "number", scope: "col", "aria-sort": direction || false },
    title && change ? button(title, (event) => change(event, { sort: next }), { class: "sort" }) : title);
}

/** A narrow screen shows each row as a block, with the titles beside the values. */
function line(row, columns) {
  return h("tr", columns.map(({ title, isNumeric, cell }) =>
    h("td", { class: isNumeric && "number", "data-label": title }, cell(row) ?? UNKNOWN)));
}

/** The controls belong to no form, so that they neither change nor submit the one around a preview. */
function filterBox(label, value, change) {
  const oninput = (event) => {
    event.stopPropagation();
    change(event, { q: event.target.value });
  };
  return h("input.filter", { type: "search", form: "", placeholder: label, "aria-label": label, value, oninput });
}

/** Replaces the titles on a narrow screen. */
function sortMenu(columns, sort, change) {
  const options = columns.filter(({ title }) => title).flatMap(ordersOf)
    .map((order) => [order, order.startsWith("-") ? `${order.slice(1)} ↓` : `${order} ↑`]);
  const oninput = (event) => {
    event.stopPropagation();
    change(event, { sort: event.target.value });
  };
  return select({ class: "narrow", form: "", "aria-label": "Sort by", oninput }, [["", "Sort by"], ...options], sort);
}

function pager(index, size, total, change) {
  const [first, end] = [index * size, Math.min((index + 1) * size, total)];
  const step = (label, pages, disabled) => button(label, (event) => change(event, { page: index + pages }), { disabled });
  const position = h("span.muted", `${count(first + 1)}–${count(end)} of ${count(total)}`);
  return h("div.pager", position, step("Previous", -1, first === 0), step("Next", 1, end === total));
}

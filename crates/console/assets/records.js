// Browsing, searching, tailing and exporting the records of a topic.

import { h, render } from "./dom.js";
import { bytes, count, plural, sentence, some, time, timeInSeconds } from "./format.js";
import { FORMATS, decode, expanded, preview } from "./payload.js";
import { schemaNote } from "./schemas.js";
import { Pages } from "./reading.js";
import { parseTime, timeField } from "./times.js";
import { badge, button, checkbox, failure, field, href, notice, position, remember, select, toast } from "./widgets.js";

const ORIGINS = [["", "Newest"], ["oldest", "Oldest"], ["offset", "Offset"], ["time", "Time"], ["tail", "Live tail"]];
const FILTER_HELP = `Fields: customer.id, key, value.customer.id, value.items[0], value.items[*].sku, value["a.b"], headers.name
Tests: =, !=, <, <=, >, >=, ~, contains, exists
Combine with and, or, not and parentheses.`;

export function recordsTab(view) {
  const { parameters } = view;
  const [status, steps, problems, list] = [h("div.status"), h("div.row.steps"), h("div.stack"), h("div")];
  const opened = new Set();
  let pages = null;

  const show = () => {
    const { unavailable = [], hidden = [] } = pages.logs ?? {};
    render(status, statusLine(pages));
    render(steps, !pages.isTail && [step("Previous page", -1), step("Next page", 1)]);
    render(problems, pages.current.error && failure(pages.current.error), unavailable.length > 0 &&
      notice(`records are missing: no leader answers for partition ${some(unavailable)}`), pages.warning && notice(pages.warning),
      hidden.length > 0 && notice(`an open transaction hides the newest records of partition ${some(hidden)}`),
      !pages.current.matched && pages.current.filterWarnings?.map((text) => notice(text)));
    render(list, recordTable(pages, parameters, opened, show));
  };
  // A disabled button would lose the keyboard's focus while a page loads.
  const step = (label, by) => button(label, () => {
    if (!pages.canStep(by)) return;
    pages.step(by);
    if (card.getBoundingClientRect().top < 0) card.scrollIntoView();
  }, { "aria-disabled": String(!pages.canStep(by)), title: by > 0 === pages.isNewestFirst ? "Older records" : "Newer records" });
  const failed = (error) => render(problems, failure(error));
  const start = () => {
    try {
      const started = new Pages(queryOf(parameters), view.signal, () => started === pages && show());
      pages?.current.cancel();
      opened.clear();
      pages = started;
      pages.current.run();
    } catch (error) {
      failed(error);
    }
  };
  const reformat = (event) => {
    remember(view, { format: event.target.value });
    if (pages) show();
  };
  const format = h("label.check", "Show as", select({ onchange: reformat }, FORMATS, parameters.format));
  const card = h("div.card", h("div.toolbar", status, format, steps), list);
  const element = h("div.stack", queryForm(view, start, failed), problems, card);
  element.refresh = () => parameters.from || start();
  element.restart = start;
  start();
  return element;
}

/** In an address, a number is a time in milliseconds. */
function queryOf({ name, partition, from, at, q, filter, uncommitted }) {
  const value = from === "time" && !/^-?\d+$/.test(at) ? parseTime(at ?? "") : at || undefined;
  return {
    topic: name, partition: partition ? Number(partition) : null, from: from || "newest", value,
    query: q ?? "", filter: filter ?? "", read_uncommitted: Boolean(uncommitted),
  };
}

const identity = (record) => `${record.partition}/${record.offset}`;

function queryForm(view, start, failed) {
  const { from = "", at, q, filter, partition, uncommitted } = view.parameters;
  let local = timeInSeconds(Date.now() - 3_600_000);
  if (from === "time") local = /^\d+$/.test(at) ? time(at).replace(".000", "") : at;
  const offset = field("Offset", h("input.short", { name: "offset", inputmode: "numeric", value: from === "offset" ? at : 0 }));
  const moment = timeField(local);
  const arrange = (origin) => ([offset.hidden, moment.hidden] = [origin !== "offset", origin !== "time"]);
  const onsubmit = (event) => {
    event?.preventDefault();
    const values = Object.fromEntries(new FormData(form));
    try {
      const positions = { offset: () => position(values.offset), time: () => parseTime(values.time) };
      const { from, q, filter, partition, uncommitted } = values;
      remember(view, { from, at: positions[from]?.(), q, filter, partition, uncommitted, open: null });
      start();
    } catch (error) {
      failed(error);
    }
  };
  const onchange = (event) => {
    arrange(event.target.value);
    onsubmit();
  };
  const form = h("form.query", { onsubmit },
    field("Start at", select({ name: "from", onchange }, ORIGINS, from)),
    offset,
    moment,
    field("Partition", h("input.short", { name: "partition", type: "number", min: 0, max: 2 ** 31 - 1, placeholder: "All", value: partition })),
    h("div.grow", field("Search", h("input", { name: "q", type: "search", placeholder: "Text in key, value or headers", value: q }))),
    h("div.grow", field("Filter", h("input.code", {
      name: "filter", placeholder: 'value.id > 5 and key = "a"', title: FILTER_HELP, value: filter,
      spellcheck: "false", autocapitalize: "off",
    }))),
    checkbox("Include uncommitted", { name: "uncommitted", checked: Boolean(uncommitted), onchange: () => onsubmit() }),
    h("button", "Read"));
  arrange(from);
  return form;
}

function statusLine(pages) {
  const { current: reading, query, isTail } = pages;
  const { records, isRunning, total, remaining, scanned, matched } = reading;
  const done = total && remaining != null ? Number(((total - remaining) * 100n) / total) : 0;
  let text = plural(records.length, "record");
  if (query.query || query.filter) text = `${count(matched)} found in ${plural(scanned, "record")}`;
  else if (isTail && matched > records.length) text = `The newest ${count(records.length)} of ${plural(matched, "record")}`;
  // The one button keeps its place, and so the keyboard's focus.
  let action = null;
  if (isRunning) action = button(isTail ? "Pause" : "Cancel", () => reading.cancel());
  else if (reading.wasCancelled) action = button("Continue", () => reading.run());
  else if (reading.error && reading.cursor) action = button("Retry", () => reading.run());
  return [
    h("span.row",
      isRunning && (isTail ? badge("Live", "good health") : h("progress", { max: 100, value: done, "aria-label": "Progress" })),
      h("span.muted", text, !isRunning && reading.wasCancelled && (isTail ? ", paused" : `, cancelled at ${done}%`))),
    h("span.row", action),
    button("Export", () => download(pages), { disabled: !records.length, title: "Save the records shown as JSON Lines" }),
  ];
}

function recordTable(pages, parameters, opened, show) {
  const { records, isRunning, error } = pages.current;
  if (!records.length) {
    const running = pages.isTail ? "Waiting for records…" : "Reading…";
    return error ? null : h("p.empty", isRunning ? running : "No records found.");
  }
  const rows = records.map((record, index) => {
    const key = identity(record);
    // A link to a record opens it.
    const isOpen = opened.has(key) !== (index === 0 && parameters.open === record.offset);
    const toggle = () => {
      if (!opened.delete(key)) opened.add(key);
      show();
    };
    const label = `Record at offset ${record.offset} of partition ${record.partition}`;
    const onclick = () => getSelection().isCollapsed && toggle();
    const expand = (event) => {
      event.stopPropagation();
      toggle();
    };
    return h("tbody", { "data-key": key },
      h("tr.record", { onclick },
        h("td", button("›", expand, { class: "expand", "aria-expanded": String(isOpen), "aria-label": label })),
        h("td", time(record.timestamp)),
        h("td.number", { "data-label": "Partition" }, record.partition),
        h("td.number", { "data-label": "Offset" }, record.offset),
        h("td.payload.key", { "data-label": "Key" }, preview(record.key, parameters.format)),
        h("td.payload", preview(record.value, parameters.format))),
      isOpen && h("tr.details", h("td", { colspan: 6 }, details(pages, record, parameters.format, show))));
  });
  const head = h("tr", h("th", { "aria-label": "Details" }), h("th", "Timestamp"), h("th.number", "Partition"),
    h("th.number", "Offset"), h("th", "Key"), h("th", "Value"));
  return h("div.scroll", h("table.records", h("thead", head), rows));
}

function details(pages, record, format, show) {
  const { partition, offset } = record;
  const part = (name, content) => h("section", { "aria-label": name },
    h("h3", name, content && h("span.muted", ` ${bytes(content.size)}`)), h("pre", { tabindex: 0 }, expanded(content, format)),
    content?.schema?.id && schemaNote(content.schema));
  const whole = (content) => preview(content, format === "hex" ? format : "", Infinity);
  const headers = record.headers.map(([name, value]) => [h("dt", preview(name, "", Infinity)), h("dd", whole(value))]);
  const load = () => pages.complete(record).then(show, (error) => toast(sentence(error.message)));
  const uncommitted = pages.query.read_uncommitted ? "on" : null;
  const link = href("topic", { name: pages.query.topic, partition: String(partition), from: "offset", at: offset, open: offset, uncommitted });
  return h("div.stack",
    h("div.columns.wide", part("Value", record.value), h("div.stack", part("Key", record.key),
      headers.length > 0 && h("section", { "aria-label": "Headers" }, h("h3", "Headers"), h("dl", headers)))),
    h("div.row.gaps", h("a", { href: link }, "Link to this record"), h("span.muted", `Timestamp ${record.timestamp}`),
      record.truncated && [badge("Truncated", "warn"), button("Load the whole record", load)]));
}

/** Saves the records shown, untruncated. Bytes that are not UTF-8 become {base64}, and decoded ones {base64, json}. */
async function download(pages) {
  // In the log's order, so that `vltava produce` writes the newest value of a key last.
  const records = pages.isNewestFirst ? pages.current.records.toReversed() : [...pages.current.records];
  try {
    for (const record of records) if (record.truncated) await pages.complete(record);
  } catch (error) {
    return toast(sentence(`cannot export: ${error.message}`));
  }
  const content = (part) => {
    if (part?.schema?.json) return { base64: part.base64, json: decode(part.schema.json).text };
    return part && (decode(part).text ?? { base64: part.base64 });
  };
  const line = ({ partition, offset, timestamp, key, value, headers }) => JSON.stringify({
    topic: pages.query.topic, partition, offset, timestamp, key: content(key), value: content(value),
    headers: headers.map((header) => header.map(content)),
  }) + "\n";
  const url = URL.createObjectURL(new Blob(records.map(line), { type: "application/x-ndjson" }));
  h("a", { href: url, download: `${pages.query.topic}.jsonl` }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

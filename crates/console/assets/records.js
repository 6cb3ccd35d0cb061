// Browsing, searching, tailing and exporting the records of a topic.

import { ApiError, lines, pause } from "./api.js";
import { h, render } from "./dom.js";
import { bytes, count, plural, sentence, some, time } from "./format.js";
import { FORMATS, decode, expanded, preview } from "./payload.js";
import { badge, button, checkbox, failure, field, href, integer, notice, remember, select, toast } from "./widgets.js";

const PAGE = 50;
const MAX_TAIL = 200;
const RETRY_MS = 1000;
const ORIGINS = [["", "Newest"], ["oldest", "Oldest"], ["offset", "Offset"], ["time", "Time"], ["tail", "Live tail"]];

export function recordsTab(view) {
  const { parameters } = view;
  const [status, problems, list] = [h("div.status"), h("div.stack"), h("div")];
  const opened = new Set();
  let reading = null;

  const show = () => {
    render(status, statusLine(reading, { cancel: () => reading.cancel(), resume, download: () => download(reading) }));
    render(problems, reading.error && failure(reading.error), reading.unavailable.length > 0 &&
      notice(`records are missing: no leader answers for partition ${some(reading.unavailable)}`));
    render(list, recordTable(reading, parameters, opened, show));
  };
  const resume = () => reading.run();
  const start = () => {
    reading?.cancel();
    opened.clear();
    reading = new Reading(parameters, view.signal, (changed) => changed === reading && show());
    reading.run();
  };
  const reformat = (event) => {
    remember(view, { format: event.target.value });
    show();
  };
  const form = queryForm(view, start, (error) => render(problems, failure(error)));
  const format = h("label.check", "Show as", select({ onchange: reformat }, FORMATS, parameters.format));
  const element = h("div.stack", form, problems, h("div.card", h("div.toolbar", status, format), list));
  element.refresh = () => parameters.from || start();
  start();
  return element;
}

/** One query. It continues from the server's cursor until a page is full, the log ends or the user cancels. */
class Reading {
  records = [];
  unavailable = [];
  error = null;
  cursor = null;
  isRunning = false;
  isFull = false;
  isFinished = false;
  wasCancelled = false;
  scanned = 0;
  matched = 0;
  total = null;
  remaining = null;
  #controller = null;

  constructor({ name, partition, from, at, q, committed }, signal, changed) {
    this.query = { topic: name, partition: partition ? Number(partition) : null, from: from || "newest" };
    Object.assign(this.query, { value: at || undefined, query: q ?? "", read_committed: Boolean(committed) });
    this.isTail = from === "tail";
    this.isNewestFirst = this.isTail || !from;
    this.signal = signal;
    this.changed = () => changed(this);
  }

  cancel() {
    this.#controller?.abort();
  }

  async run() {
    this.#controller = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#controller.signal]);
    if (this.isFull) this.records = [];
    [this.isRunning, this.isFull, this.error] = [true, false, null];
    this.changed();
    for (let attempt = 0; !signal.aborted; attempt++) {
      try {
        await this.#read(signal);
        if (this.isFull || this.isFinished) break;
        if (this.isTail) await pause(0);
      } catch (error) {
        if (signal.aborted) break;
        // A topic that was just created takes a moment to reach every broker.
        const isNew = error.status === 404 && attempt === 0;
        if (!isNew) this.error = error;
        if (!isNew && !(this.isTail && [0, 503].includes(error.status))) break;
        this.changed();
        await pause(RETRY_MS);
      }
    }
    this.wasCancelled = signal.aborted && !this.isFull && !this.isFinished;
    this.isRunning = false;
    this.changed();
  }

  /** One response. Records count only with the cursor that follows them, so continuing neither skips nor repeats any. */
  async #read(signal) {
    const { scanned, matched } = this;
    const limit = this.isTail ? MAX_TAIL : this.isNewestFirst ? PAGE : PAGE - this.records.length;
    const arrived = [];
    for await (const line of lines("records", { ...this.query, limit, cursor: this.cursor }, signal)) {
      if (line.error) throw new ApiError(400, line.error);
      if (line.end) return;
      if (line.record) arrived.push(line.record);
      if (line.start) {
        this.total ??= BigInt(line.start.remaining);
        if (!this.cursor) this.unavailable = line.start.unavailable;
        this.error = null;
      }
      if (line.progress) {
        const { cursor, full, remaining } = line.progress;
        [this.scanned, this.matched] = [scanned + line.progress.scanned, matched + line.progress.matched];
        [this.cursor, this.isFull, this.remaining] = [cursor, full && cursor != null, BigInt(remaining)];
        this.isFinished = cursor == null;
        this.records.push(...arrived.splice(0));
        this.#arrange();
        this.changed();
      }
    }
    throw new ApiError(0, "the read was interrupted");
  }

  #arrange() {
    if (!this.isNewestFirst) return;
    const order = (a, b) => Number(BigInt(b.timestamp) - BigInt(a.timestamp)) || b.partition - a.partition ||
      Number(BigInt(b.offset) - BigInt(a.offset));
    this.records = this.records.sort(order).slice(0, this.isTail ? MAX_TAIL : PAGE);
  }

  /** Replaces a truncated record's content with all of it. */
  async complete(record) {
    const { partition, offset } = record;
    const query = { topic: this.query.topic, partition, from: "offset", value: offset, limit: 1, whole: true };
    for await (const line of lines("records", query, this.signal)) {
      if (line.error) throw new Error(line.error);
      if (line.record?.offset === offset) Object.assign(record, line.record);
    }
    if (record.truncated) throw new Error(`the record at offset ${offset} no longer exists`);
  }
}

const identity = (record) => `${record.partition}/${record.offset}`;

function queryForm(view, start, failed) {
  const { from = "", at, q, partition, committed } = view.parameters;
  const local = time(from === "time" && /^\d+$/.test(at) ? at : Date.now() - 3_600_000).slice(0, 19).replace(" ", "T");
  const offset = field("Offset", h("input.short", { name: "offset", inputmode: "numeric", value: from === "offset" ? at : 0 }));
  const moment = field("Local time", h("input", { name: "time", type: "datetime-local", step: 1, value: local }));
  const arrange = (origin) => ([offset.hidden, moment.hidden] = [origin !== "offset", origin !== "time"]);
  const onsubmit = (event) => {
    event?.preventDefault();
    // A search covers the topic, not only its newest records.
    if (form.elements.q.value && !form.elements.from.value) form.elements.from.value = "oldest";
    const values = Object.fromEntries(new FormData(form));
    try {
      if (values.from === "time" && !values.time) throw new Error("enter a time");
      const positions = { offset: () => integer(values.offset, "offset"), time: () => String(new Date(values.time).getTime()) };
      const { from, q, partition, committed } = values;
      remember(view, { from, at: positions[from]?.(), q, partition, committed, open: null });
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
    checkbox("Committed only", { name: "committed", checked: Boolean(committed), onchange: () => onsubmit() }),
    h("button", "Read"));
  arrange(from);
  return form;
}

function statusLine(reading, { cancel, resume, download }) {
  const { records, isRunning, isTail, total, remaining, scanned, matched } = reading;
  const done = total && remaining != null ? Number(((total - remaining) * 100n) / total) : 0;
  let text = plural(records.length, "record");
  if (reading.query.query) text = `${count(matched)} found in ${plural(scanned, "record")}`;
  else if (isTail && matched > records.length) text = `The newest ${count(records.length)} of ${plural(matched, "record")}`;
  // The one button keeps its place, and so the keyboard's focus.
  let action = null;
  if (isRunning) action = button(isTail ? "Pause" : "Cancel", cancel);
  else if (reading.isFull) action = button("Next page", resume);
  else if (reading.wasCancelled) action = button("Continue", resume);
  return [
    h("span.row",
      isRunning && (isTail ? badge("Live", "good health") : h("progress", { max: 100, value: done, "aria-label": "Progress" })),
      h("span.muted", text, !isRunning && reading.wasCancelled && (isTail ? ", paused" : `, cancelled at ${done}%`))),
    h("span.row", action),
    button("Export", download, { disabled: !records.length, title: "Save the records shown as JSON Lines" }),
  ];
}

function recordTable(reading, parameters, opened, show) {
  const { records, isRunning, isTail } = reading;
  if (!records.length) {
    const running = isTail ? "Waiting for records…" : "Reading…";
    return reading.error ? null : h("p.empty", isRunning ? running : "No records found.");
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
        h("td.number", record.partition),
        h("td.number", record.offset),
        h("td.payload.key", preview(record.key, parameters.format)),
        h("td.payload", preview(record.value, parameters.format))),
      isOpen && h("tr.details", h("td", { colspan: 6 }, details(reading, record, parameters.format, show))));
  });
  const head = h("tr", h("th", { "aria-label": "Details" }), h("th", "Timestamp"), h("th.number", "Partition"),
    h("th.number", "Offset"), h("th", "Key"), h("th", "Value"));
  return h("div.scroll", h("table.records", h("thead", head), rows));
}

function details(reading, record, format, show) {
  const { partition, offset } = record;
  const part = (name, content) => h("section", { "aria-label": name },
    h("h3", name, content && h("span.muted", ` ${bytes(content.size)}`)), h("pre", { tabindex: 0 }, expanded(content, format)));
  const whole = (content) => preview(content, format === "hex" ? format : "", Infinity);
  const headers = record.headers.map(([name, value]) => [h("dt", preview(name, "", Infinity)), h("dd", whole(value))]);
  const load = () => reading.complete(record).then(show, (error) => toast(sentence(error.message)));
  const link = href("topic", { name: reading.query.topic, partition: String(partition), from: "offset", at: offset, open: offset });
  return h("div.stack",
    h("div.columns.wide", part("Value", record.value), h("div.stack", part("Key", record.key),
      headers.length > 0 && h("section", { "aria-label": "Headers" }, h("h3", "Headers"), h("dl", headers)))),
    h("div.row.gaps", h("a", { href: link }, "Link to this record"), h("span.muted", `Timestamp ${record.timestamp}`),
      record.truncated && [badge("Truncated", "warn"), button("Load the whole record", load)]));
}

/** Saves the records shown, untruncated. Bytes that are not UTF-8 become {base64}. */
async function download(reading) {
  const records = [...reading.records];
  try {
    for (const record of records) if (record.truncated) await reading.complete(record);
  } catch (error) {
    return toast(sentence(`cannot export: ${error.message}`));
  }
  const content = (part) => part && (decode(part).text ?? { base64: part.base64 });
  const line = ({ partition, offset, timestamp, key, value, headers }) => JSON.stringify({
    topic: reading.query.topic, partition, offset, timestamp, key: content(key), value: content(value),
    headers: headers.map((header) => header.map(content)),
  }) + "\n";
  const url = URL.createObjectURL(new Blob(records.map(line), { type: "application/x-ndjson" }));
  h("a", { href: url, download: `${reading.query.topic}.jsonl` }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

// The pages of a query for records, in both directions. A cursor lists [partition, start offset, end offset].

import { ApiError, lines, pause } from "./api.js";

const PAGE = 50;
const MAX_TAIL = 200;
const RETRY_MS = 1000;

/** Pages further from the current one are read again. */
const MAX_KEPT_PAGES = 20;

/** The pages of one query, in the order in which they are shown. */
export class Pages {
  #kept;
  #index = 0;

  /** `changed` is called whenever the current page does. */
  constructor(query, signal, changed) {
    this.query = query;
    this.signal = signal;
    this.changed = changed;
    this.isTail = query.from === "tail";
    this.isNewestFirst = this.isTail || query.from === "newest";
    /** From the first response: {offsets, unavailable, hidden}. */
    this.logs = null;
    /** Why some records were not decoded with their schema. */
    this.warning = null;
    this.#kept = [new Reading(this, query.from, null, { scanned: 0, matched: 0 })];
  }

  get current() {
    return this.#kept[this.#index];
  }

  /** `by` is 1 for the next page and -1 for the previous one. */
  canStep(by) {
    return Boolean(this.#kept[this.#index + by] ?? this.#cursor(by));
  }

  step(by) {
    if (!this.canStep(by)) return;
    const { current } = this;
    current.cancel();
    if (this.#kept[this.#index + by]) {
      this.#index += by;
      return this.changed();
    }
    const isBackward = this.#isBackward(by);
    const counts = isBackward === current.isBackward ? current : { scanned: 0, matched: 0 };
    const page = new Reading(this, isBackward ? "newest" : "oldest", this.#cursor(by), counts);
    this.#kept = by > 0 ? [...this.#kept, page].slice(-MAX_KEPT_PAGES) : [page, ...this.#kept].slice(0, MAX_KEPT_PAGES);
    this.#index = this.#kept.indexOf(page);
    page.run();
  }

  /** Replaces a truncated record's content with all of it. */
  async complete(record) {
    const { partition, offset } = record;
    const { topic, read_uncommitted } = this.query;
    const query = { topic, read_uncommitted, partition, from: "offset", value: offset, limit: 1, whole: true };
    for await (const line of lines("records", query, this.signal)) {
      if (line.error) throw new Error(line.error);
      if (line.record?.offset === offset) Object.assign(record, line.record);
    }
    if (record.truncated) throw new Error(`the record at offset ${offset} no longer exists`);
  }

  #isBackward(by) {
    return by > 0 === this.isNewestFirst;
  }

  /** What lies beyond the current page on one side, or null. */
  #cursor(by) {
    const { isBackward, isFull, cursor, origin } = this.current;
    if (this.isTail || !this.logs) return null;
    if (this.#isBackward(by) === isBackward) return isFull ? cursor : null;
    // A partition that the page's first cursor leaves out had been read to its far end.
    const began = new Map(origin?.map(([partition, start, end]) => [partition, isBackward ? end : start]));
    const ranges = this.logs.offsets.map(([partition, start, first, end]) => {
      const offset = origin ? (began.get(partition) ?? (isBackward ? start : end)) : first;
      return isBackward ? [partition, offset, end] : [partition, start, offset];
    });
    const open = ranges.filter(([, start, end]) => BigInt(start) < BigInt(end));
    return open.length ? open : null;
  }
}

/** One page. It continues from the server's cursor until it is full, the logs end or the user cancels. */
class Reading {
  records = [];
  error = null;
  isRunning = false;
  isFull = false;
  isFinished = false;
  wasCancelled = false;
  total = null;
  remaining = null;
  /** Those that every response has given. */
  filterWarnings = null;
  #pages;
  #from;
  #controller = null;

  /** The counts are those of the pages that lead to this one. */
  constructor(pages, from, cursor, { scanned, matched }) {
    [this.#pages, this.#from] = [pages, from];
    this.isBackward = from === "newest";
    [this.origin, this.cursor, this.scanned, this.matched] = [cursor, cursor, scanned, matched];
  }

  cancel() {
    this.#controller?.abort();
  }

  async run() {
    const { isTail } = this.#pages;
    this.#controller = new AbortController();
    const signal = AbortSignal.any([this.#pages.signal, this.#controller.signal]);
    [this.isRunning, this.error] = [true, null];
    this.#changed();
    for (let attempt = 0; !signal.aborted; attempt++) {
      try {
        await this.#read(signal);
        if (this.isFull || this.isFinished) break;
        if (isTail) await pause(0);
      } catch (error) {
        if (signal.aborted || this.isFull || this.isFinished) break;
        // A topic that was just created takes a moment to reach every broker.
        const isNew = error.status === 404 && attempt === 0;
        if (!isNew) this.error = error;
        if (!isNew && !(isTail && [0, 503].includes(error.status))) break;
        this.#changed();
        await pause(RETRY_MS);
      }
    }
    this.wasCancelled = signal.aborted && !this.isFull && !this.isFinished;
    this.isRunning = false;
    this.#changed();
  }

  #changed() {
    if (this.#pages.current === this) this.#pages.changed();
  }

  /** One response. Records count only with the cursor that follows them, so continuing neither skips nor repeats any. */
  async #read(signal) {
    const { scanned, matched, cursor, filterWarnings } = this;
    const { query, isTail } = this.#pages;
    const limit = isTail ? MAX_TAIL : PAGE - this.records.length;
    const value = this.#from === query.from ? query.value : undefined;
    const arrived = [];
    for await (const line of lines("records", { ...query, from: this.#from, value, limit, cursor }, signal)) {
      if (line.error) throw new ApiError(400, line.error);
      if (line.end) return;
      if (line.record) arrived.push(line.record);
      if (line.start) this.#pages.logs = line.start;
      if (line.hidden) this.#pages.logs.hidden = line.hidden;
      if (line.warning) this.#pages.warning = line.warning;
      if (line.progress) {
        const { cursor, full, remaining } = line.progress;
        [this.scanned, this.matched] = [scanned + line.progress.scanned, matched + line.progress.matched];
        [this.cursor, this.isFull, this.remaining] = [cursor, full && cursor != null, BigInt(remaining)];
        [this.isFinished, this.error] = [cursor == null, null];
        if (line.progress.scanned) this.filterWarnings = line.progress.filter_warnings.filter((text) => filterWarnings?.includes(text) ?? true);
        this.total ??= this.remaining;
        this.#add(arrived.splice(0));
        this.#changed();
      }
    }
    throw new ApiError(0, "the read was interrupted");
  }

  #add(records) {
    const { isTail, isNewestFirst } = this.#pages;
    const newestFirst = (a, b) => Number(BigInt(b.timestamp) - BigInt(a.timestamp)) || b.partition - a.partition ||
      Number(BigInt(b.offset) - BigInt(a.offset));
    if (isTail) this.records = [...this.records, ...records].sort(newestFirst).slice(0, MAX_TAIL);
    else if (this.isBackward === isNewestFirst) this.records.push(...records);
    else this.records.unshift(...records.reverse());
  }
}

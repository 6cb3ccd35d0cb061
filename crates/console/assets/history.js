// What the nodes remember: charts of their history over a chosen range of time, with the events of that range.

import { get, pause } from "./api.js";
import { chart } from "./chart.js";
import { h, render } from "./dom.js";
import { count, sentence, timeInSeconds } from "./format.js";
import { readEvents, timeline } from "./timeline.js";
import { brokerColor, card, href, notice } from "./widgets.js";

const HOUR_MS = 3_600_000;
const RANGES = new Map([["15m", HOUR_MS / 4], ["1h", HOUR_MS], ["6h", 6 * HOUR_MS], ["24h", 24 * HOUR_MS], ["7d", 168 * HOUR_MS]]);
const DEFAULT_RANGE = "1h";
const MIN_SPAN_MS = 60_000;
const CHARTS_MS = 5000;
const EVENTS_MS = 2000;

/** The nodes record these only while they are above zero. */
const SPARSE_METRIC = /^(partition|client|writer|reader)\./;

/**
 * Returns the elements `controls` and `timeline`, and `cards` with one chart each. They stay current until the view closes.
 *
 * - `subject` is the filter of the history: {node}, {topic}, {group} or {}.
 * - A chart is [title, format, metrics]. `metrics` is a name, for one line per subject, or maps names to the labels of lines.
 * - `filters` select the events.
 */
export function readHistory(view, { subject = {}, charts, filters = [subject] }) {
  const zoom = (since, until) => (location.hash = href(view.path, { ...view.parameters, since, until }));
  const parts = charts.map(([title, format, metrics]) => {
    const [plot, rest] = [chart(view, format, zoom), h("p.note")];
    const labels = typeof metrics === "string" ? { [metrics]: null } : metrics;
    return { labels, plot, rest, element: card(title, plot, rest) };
  });
  const [problems, events] = [h("div.stack"), h("div.events")];
  const hint = h("small.muted", "Drag across a chart to zoom in. Point at a mark to read its events.");
  const metrics = parts.flatMap(({ labels }) => Object.keys(labels)).join();
  let kept = [];

  const showCharts = async () => {
    const range = chosenRange(view);
    const found = await get("history", { ...subject, ...range, metrics }, view.signal);
    const fresh = found.series.map((series) => ({ ...series, start: Number(found.start), step: found.step }));
    // Only a node itself has its history, so the lines of one that has just died are kept.
    kept = [...fresh, ...kept.filter((series) => found.missing.includes(series.subject.node))];
    const axis = timeAxis(found, kept, range);
    for (const { labels, plot, rest, element } of parts) {
      const shown = kept.filter((series) => series.metric in labels);
      const omitted = Object.keys(labels).reduce((sum, metric) => sum + (found.omitted[metric] ?? 0), 0);
      element.hidden = Object.keys(labels).every((metric) => metric.startsWith("node.")) && !found.may_describe;
      plot.show({ ...axis, lines: lines(shown, labels, subject, axis) });
      render(rest, omitted > 0 && `${count(omitted)} more with lower peaks are not shown.`);
    }
    hint.hidden = false;
    const isDenied = parts.some(({ element }) => element.hidden);
    const notes = [...found.warnings, isDenied && "the charts of brokers need Describe on the cluster"].filter(Boolean);
    render(problems, notes.length > 0 && h("p.gap", notes.map(sentence).join(" ")));
  };
  const showChartsFailure = (error) => {
    for (const { element } of parts) element.hidden ||= kept.length === 0;
    hint.hidden = kept.length === 0;
    render(problems, notice(error.message, "unknown"));
  };
  const showEvents = async () => {
    const range = chosenRange(view);
    const found = await readEvents(filters, range, view.signal);
    for (const { plot } of parts) plot.mark(found.events);
    render(events, timeline(found, { ...(filters.length === 1 && filters[0]), ...range }));
  };
  poll(view, CHARTS_MS, showCharts, showChartsFailure);
  poll(view, EVENTS_MS, showEvents, (error) => render(events, h("p.empty", sentence(error.message))));
  return {
    controls: h("div.stack", h("div.row.gaps", rangeChoice(view), hint), problems),
    cards: parts.map(({ element }) => element),
    timeline: card("Timeline", events),
  };
}

/** The controls and charts as one element, which `render` leaves alone. */
export function historySection({ controls, cards }) {
  return h("div.stack", { "data-key": "history" }, controls, h("div.charts", cards));
}

/** The shell's banner reports a console that does not answer, and the old content stays. */
async function poll({ signal }, ms, show, showFailure) {
  while (!signal.aborted) {
    const started = performance.now();
    await show().catch((error) => {
      if (signal.aborted || error.status === 0) return;
      if (!error.status) throw error;
      showFailure(error);
    });
    await pause(Math.max(ms, Math.min(4 * (performance.now() - started), 2 * ms)));
  }
}

/** {since}, which moves with the clock, or {since, until} after a drag. */
function chosenRange({ parameters }) {
  const [since, until] = [Number(parameters.since), Number(parameters.until)];
  if (Number.isSafeInteger(since) && Number.isSafeInteger(until) && since < until) {
    return { since: Math.min(since, until - MIN_SPAN_MS), until };
  }
  return { since: Date.now() - (RANGES.get(parameters.range) ?? RANGES.get(DEFAULT_RANGE)) };
}

function rangeChoice(view) {
  const { since, until } = chosenRange(view);
  const current = !until && (RANGES.has(view.parameters.range) ? view.parameters.range : DEFAULT_RANGE);
  const link = (range) => {
    const target = href(view.path, { ...view.parameters, range, since: null, until: null });
    return h("a", { href: target, "aria-current": range === current && "true" }, range);
  };
  return [
    h("nav.ranges", { "aria-label": "Time range" }, [...RANGES.keys()].map(link)),
    until && h("small", `${timeInSeconds(since)} to ${timeInSeconds(until)}`),
  ];
}

/** A value stands at the end of its interval. A history that is younger than the range fills the chart. */
function timeAxis({ start, step, points }, series, range) {
  const times = Array.from({ length: points }, (_, index) => Number(start) + (index + 1) * step);
  // A long interval is shown before it has ended.
  if (times.at(-1) > Date.now() && times.at(-1) - step < Date.now()) times[points - 1] = Date.now();
  const isSampled = times.map((at) => series.some((each) => valueAt(each, at) != null));
  if (range.until) return { ...range, times, isSampled };
  const until = Math.max(Date.now(), times.at(-1) ?? 0);
  const first = (times[isSampled.indexOf(true)] ?? range.since) - step;
  return { since: Math.max(range.since, Math.min(first, until - 2 * MIN_SPAN_MS)), until, times, isSampled };
}

function valueAt({ start, step, values }, end) {
  return values[Math.ceil((end - start) / step) - 1] ?? null;
}

function lines(shown, labels, filter, { times, isSampled }) {
  const order = Object.keys(labels);
  const sorted = shown.toSorted((a, b) => order.indexOf(a.metric) - order.indexOf(b.metric) || (a.subject.node ?? 0) - (b.subject.node ?? 0));
  return sorted.map((series, index) => {
    const broker = filter.node == null ? series.subject.node : series.subject.label;
    const absent = (point) => (isSampled[point] && SPARSE_METRIC.test(series.metric) ? 0 : null);
    return {
      label: labels[series.metric] ?? subjectName(series.subject, filter),
      color: brokerColor(/^\d+$/.test(broker) ? Number(broker) : index + 1),
      values: times.map((at, point) => valueAt(series, at) ?? absent(point)),
    };
  });
}

/** What tells a line from the others of its page. */
function subjectName({ node, group, topic, partition, client, label }, filter) {
  if (client) return `${client.client_id || "(no id)"} at ${client.address}`;
  if (partition != null) return `Partition ${partition}`;
  if (node != null) return `Broker ${label ?? node}`;
  return filter.group == null ? (group ?? topic) : (topic ?? group);
}

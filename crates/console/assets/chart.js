// A line chart over time with events marked on it, drawn by uPlot.

import { h, render } from "./dom.js";
import { bytes, latency, plural, time, timeInSeconds } from "./format.js";

const HEIGHT = 150;
/** Events closer than this share a mark. */
const MARK_PIXELS = 9;
const MAX_MARK_LINES = 6;
const MAX_FILLED_LINES = 3;
const MIN_DRAG_PIXELS = 5;
const TONES_WORST_FIRST = ["bad", "warn", "election", "good"];
const POWERS_OF_TWO = Array.from({ length: 54 }, (_, power) => 2 ** power);
const ROUND_DURATIONS = [[1, [1, 2, 5, 10, 20, 50, 100, 200, 500]], [1000, [1, 2, 5, 10, 30]], [60_000, [1, 2, 5, 10, 30]],
  [3_600_000, [1, 2, 6, 12]], [86_400_000, [1, 2, 7, 30, 100, 1000, 10_000]]].flatMap(([unit, steps]) => steps.map((step) => step * unit));
const AXIS_STEPS = new Map([[bytes, POWERS_OF_TWO], [latency, ROUND_DURATIONS]]);

/**
 * Returns an element with the methods `show({since, until, times, lines})` and `mark(events)`. Times are milliseconds.
 * A line is {label, color, values}, and an event {time, tone, text}. A drag calls `zoom(since, until)`.
 */
export function chart(view, format, zoom) {
  const [marks, empty] = [h("div.marks"), h("p.no-data.muted", "No data in this range")];
  const element = h("div.chart");
  let [plot, shownLines, span, events] = [null, null, [0, 1], []];
  const size = () => ({ width: element.clientWidth, height: HEIGHT });
  const showMarks = () => plot && render(marks, eventMarks(events, span, plot.over.clientWidth));
  const onSelect = ({ select: { left, width } }) => {
    if (width >= MIN_DRAG_PIXELS) zoom(...[left, left + width].map((x) => Math.round(plot.posToVal(x, "x"))));
  };
  element.show = ({ since, until, times, lines }) => {
    span = [since, until];
    empty.hidden = lines.length > 0;
    const data = [times, ...lines.map((line) => line.values)];
    const names = JSON.stringify(lines.map(({ label, color }) => [label, color]));
    if (shownLines === names) return plot.setData(data);
    shownLines = names;
    plot?.destroy();
    const hooks = { draw: [showMarks], setSelect: [onSelect] };
    plot = new uPlot({ ...size(), ...options(lines, format, () => span), hooks }, data, element);
    plot.over.append(empty, marks);
    plot.root.querySelector(".u-legend").role = "presentation";
  };
  element.mark = (latest) => {
    events = latest;
    showMarks();
  };
  const observer = new ResizeObserver(() => plot?.setSize(size()));
  observer.observe(element);
  addEventListener("theme", () => plot?.redraw(false), { signal: view.signal });
  view.signal.addEventListener("abort", () => {
    observer.disconnect();
    plot?.destroy();
  });
  return element;
}

/** `events` are the newest first. One that is newer than the chart stands at its end. */
function eventMarks(events, [since, until], width) {
  const fraction = (event) => Math.min((event.time - since) / (until - since), 1);
  const shown = events.filter((event) => event.time >= since).reverse();
  const groups = Map.groupBy(shown, (event) => Math.round((fraction(event) * width) / MARK_PIXELS));
  return [...groups.values()].map((group) => {
    const tone = TONES_WORST_FIRST.find((each) => group.some((event) => event.tone === each));
    const first = group.find((event) => event.tone === tone) ?? group[0];
    const lines = group.slice(group.indexOf(first)).slice(0, MAX_MARK_LINES).map((event) => `${timeInSeconds(event.time)} ${event.text}`);
    if (group.length > lines.length) lines.push(`and ${plural(group.length - lines.length, "more event")}`);
    // The key makes a moved mark a new element, since the Content-Security-Policy forbids copying a style attribute.
    const left = `${(fraction(first) * 100).toFixed(2)}%`;
    const mark = h("span.mark", { class: tone, title: lines.join("\n"), "data-key": left });
    mark.style.left = left;
    return mark;
  });
}

function options(lines, format, span) {
  const color = (name, alpha = "") => () => getComputedStyle(document.body).getPropertyValue(`--${name}`) + alpha;
  const axis = { stroke: color("muted"), font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
  const series = (line) => ({
    label: line.label,
    stroke: color(line.color),
    fill: lines.length <= MAX_FILLED_LINES ? color(line.color, "14") : null,
    width: 2,
    points: { show: false, size: 5, fill: color(line.color), filter: (plot, index) => isolated(plot.data[index]) },
    // A node may not have recorded the last interval yet.
    value: (plot, value, index, hovered) => format(hovered == null ? (plot.data[index].at(-1) ?? plot.data[index].at(-2)) : value),
  });
  return {
    ms: 1,
    padding: [12, 24, 0, 0],
    cursor: { y: false, drag: { x: true, setScale: false } },
    legend: { markers: { width: 0, fill: (plot, index) => (index ? `var(--${lines[index - 1].color})` : null) } },
    scales: { x: { range: span }, y: { range: (plot, min, max) => [0, Math.max((max ?? 0) * 1.15, 4)] } },
    axes: [
      { ...axis, size: 26, space: 80, grid: { show: false }, values: (plot, ticks, index, space, step) => ticks.map((tick) => clock(tick, step)) },
      { ...axis, size: 68, space: 28, ...(AXIS_STEPS.has(format) && { incrs: AXIS_STEPS.get(format) }), grid: { stroke: color("line"), width: 1 },
        values: (plot, ticks) => ticks.map(format) },
    ],
    series: [{ class: "time", label: " ", value: (plot, at) => (at == null ? "" : timeInSeconds(at)) }, ...lines.map(series)],
  };
}

/** The indexes of the values without a neighbor, which no line would show. */
function isolated(values) {
  return [...values.keys()].filter((index) => values[index] != null && values[index - 1] == null && values[index + 1] == null);
}

function clock(ms, stepMs) {
  const text = time(ms);
  if (stepMs < 60_000) return text.slice(11, 19);
  return text.slice(11, 16) === "00:00" ? text.slice(5, 10) : text.slice(11, 16);
}

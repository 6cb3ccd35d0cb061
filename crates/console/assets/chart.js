// A line chart over time with one series per broker, drawn by uPlot.

import { h } from "./dom.js";
import { time } from "./format.js";
import { brokerColor } from "./widgets.js";

const HEIGHT = 150;
const MIN_SECONDS = 30;

/** Returns an element with the method `show(brokers, points)`. A point is [seconds, Map from broker to value]. */
export function chart(view, format, axisSteps) {
  const element = h("div.chart");
  let [plot, shownBrokers] = [null, null];
  const size = () => ({ width: element.clientWidth, height: HEIGHT });
  element.show = (brokers, points) => {
    const value = (values, id) => (values.size ? (values.get(id) ?? 0) : null);
    const data = [points.map(([at]) => at), ...brokers.map((id) => points.map(([, values]) => value(values, id)))];
    if (shownBrokers === brokers.join()) return plot.setData(data);
    plot?.destroy();
    plot = new uPlot({ ...size(), ...options(brokers, format, axisSteps) }, data, element);
    shownBrokers = brokers.join();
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

function options(brokers, format, axisSteps) {
  const color = (name, alpha = "") => () => getComputedStyle(document.body).getPropertyValue(`--${name}`) + alpha;
  const axis = { stroke: color("muted"), font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };
  const clock = (seconds) => time(seconds * 1000).slice(11, 19);
  const series = (id) => ({
    label: `Broker ${id}`,
    stroke: color(brokerColor(id)),
    fill: color(brokerColor(id), "14"),
    width: 2,
    points: { show: false },
    value: (plot, value, index, hovered) => format(hovered == null ? plot.data[index].at(-1) : value),
  });
  return {
    padding: [10, 16, 0, 0],
    cursor: { y: false, drag: { x: false } },
    legend: { markers: { width: 0, fill: (plot, index) => (index ? `var(--${brokerColor(brokers[index - 1])})` : null) } },
    scales: {
      x: { time: false, range: (plot, min, max) => (max ? [Math.min(min, max - MIN_SECONDS), max] : [null, null]) },
      y: { range: (plot, min, max) => [0, Math.max((max ?? 0) * 1.15, 4)] },
    },
    axes: [
      { ...axis, size: 26, space: 90, incrs: [5, 10, 15, 30, 60, 120], grid: { show: false },
        values: (plot, ticks) => ticks.map(clock) },
      { ...axis, size: 64, space: 28, ...(axisSteps && { incrs: axisSteps }), grid: { stroke: color("line"), width: 1 },
        values: (plot, ticks) => ticks.map(format) },
    ],
    series: [{ class: "time" }, ...brokers.map(series)],
  };
}

// The events of a range of time, beside the charts.

import { get } from "./api.js";
import { h } from "./dom.js";
import { sentence, time, timeInSeconds } from "./format.js";
import { href } from "./widgets.js";

/** The other kinds have a tone only if they are warnings or findings. */
const TONES = new Map([
  ["broker-fenced", "bad"],
  ["partitions-offline", "bad"],
  ["controller-elected", "election"],
  ["leader-elected", "election"],
  ["isr-shrunk", "warn"],
  ["broker-unfenced", "good"],
  ["isr-expanded", "good"],
  ["finding-ended", "good"],
]);

/** The list at the end of a failover's events, which would leave room for few of them. */
const SEVERAL_TOPICS = / \[[^[;]* of topic [^[]*; [^[]*\]$/;

const isSame = (a, b) => a.time === b.time && a.node === b.node && a.text === b.text;

/** Returns the events of all `filters`, the newest first, and sentences about those that are missing. */
export async function readEvents(filters, range, signal) {
  const pages = await Promise.all(filters.map((filter) => get("events", { ...filter, ...range }, signal)));
  const isNew = (event, index) => !pages.slice(0, index).some((page) => page.events.some((other) => isSame(event, other)));
  const distinct = pages.flatMap((page, index) => page.events.filter((event) => isNew(event, index)));
  const events = distinct.map(({ time: at, kind, text, is_warning: isWarning, is_finding: isFinding }) =>
    ({ time: Number(at), kind, text, tone: TONES.get(kind) ?? (isWarning || isFinding ? "warn" : "") }));
  const cutOffs = pages.filter((page) => page.has_earlier && page.events.length > 0).map((page) => Number(page.events.at(-1).time));
  const gaps = [...pages[0].warnings];
  if (cutOffs.length > 0) gaps.push(`some events before ${timeInSeconds(Math.max(...cutOffs))} are not shown: choose a shorter range`);
  return { events: events.sort((a, b) => b.time - a.time), gaps };
}

/** `query` selects the same events on the page of events. */
export function timeline({ events, gaps }, query) {
  const today = time(Date.now()).slice(0, 10);
  const when = (text) => (text.startsWith(today) ? text.slice(11, 21) : text.slice(5, 19).replace("T", " "));
  const entry = ({ time: at, tone, text }) =>
    h("li", { class: tone }, h("time", { title: time(at) }, when(time(at))), h("span", { title: text }, text.replace(SEVERAL_TOPICS, "")));
  return [
    h("ol.timeline", { tabindex: 0, "aria-label": "Events, newest first", hidden: !events.length }, events.map(entry)),
    events.length + gaps.length === 0 && h("p.empty", "No event in this range."),
    h("p.note", gaps.map((gap) => `${sentence(gap)} `), h("a", { href: href("events", query) }, "See all")),
  ];
}

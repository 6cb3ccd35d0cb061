// The timeline: what has happened on all nodes, and why.

import { get } from "./api.js";
import { h, render } from "./dom.js";
import { plural, time } from "./format.js";
import { table } from "./tables.js";
import { parseTime } from "./times.js";
import { badge, brokerChip, failure, field, heading, href, live, notice } from "./widgets.js";

const FILTERS = ["since", "until", "topic", "group", "broker", "kind"];

export function eventsPage(view) {
  const query = Object.fromEntries(FILTERS.map((name) => [name, view.parameters[name]]).filter(([, value]) => value));
  const list = live(view, 5000, async () => {
    const { events, has_earlier: hasEarlier, dropped, warnings } = await get("events", query, view.signal);
    const earlier = hasEarlier && h("div.pager", h("span.muted", `The latest ${plural(events.length, "event")}`),
      h("a", { href: href("events", { ...query, until: events.at(-1)?.time }) }, "Earlier events"));
    return [
      warnings.map((warning) => notice(warning)),
      h("div.card", table(events, {
        "Local time": (event) => h("time.number", time(event.time)),
        Node: ({ node }) => brokerChip(node),
        Kind: (event) => badge(event.kind, event.is_warning ? "warn" : ""),
        Event: ({ text, omitted_before: omitted }) => h("span.event", text,
          omitted > 0 && h("span.muted", ` (after ${plural(omitted, "similar event")} left out)`)),
      }, "No event matches, among those that you may describe.", { size: Infinity }), earlier),
      dropped.map(([category, until]) => h("p.muted", `The ${category} events up to ${time(until)} were dropped to make room.`)),
    ];
  });
  return [heading("Events"), filters(query), list];
}

function filters(query) {
  const problem = h("div");
  const input = (name, attributes) => h("input", { name, value: query[name], ...attributes });
  const timeInput = (name) => input(name, { value: query[name] && time(query[name]), placeholder: "2026-01-31 12:00" });
  const onsubmit = (event) => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    try {
      const [since, until] = [values.since, values.until].map((text) => text && parseTime(text));
      render(problem);
      location.hash = href("events", { ...values, since, until });
    } catch (error) {
      render(problem, failure(error));
    }
  };
  return [h("form.event-filters", { onsubmit, autocomplete: "off" },
    field("Since", timeInput("since")),
    field("Until", timeInput("until")),
    field("Topic", input("topic")),
    field("Group", input("group")),
    field("Broker", input("broker", { type: "number", min: 0 })),
    field("Kind or category", input("kind", { placeholder: "change" })),
    h("button.primary", "Filter")), problem];
}

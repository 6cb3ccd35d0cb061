// What the pages of Connect share: requests to the worker, its login, and the text of a connector's config.

import { post } from "./api.js";
import { h } from "./dom.js";
import { duration, plural, time } from "./format.js";
import { isJson, tokenize } from "./payload.js";
import { by } from "./tables.js";
import { badge, button, dialog, field, live } from "./widgets.js";

/** The console's status for a worker that refused the login. */
const NEEDS_LOGIN = 428;

/** For the worker's basic authentication. Kept until the page is reloaded. */
let credentials = null;

export function ask(path, body, signal) {
  return post(path, { ...body, credentials }, signal);
}

/** As `live`, but offers to log in when the worker asks for it. */
export function liveFromWorker(view, ms, load) {
  return live(view, ms, () => load().catch((error) => {
    if (error.status !== NEEDS_LOGIN) throw error;
    return h("div.card", h("p.empty", "The worker asks for a login. ", button("Log in to Connect", logIn)));
  }));
}

export function progressColumn(tasksOf) {
  const age = (row) => {
    const last = Math.max(0, ...tasksOf(row).map((task) => task.last_progress_ms ?? 0));
    return last ? Math.max(0, Date.now() - last) : null;
  };
  return by(age, (ms) => (ms == null ? null : `${duration(ms)} ago`));
}

export function lastError({ trace, last_error }) {
  const text = trace ?? (last_error && `${time(last_error.time_ms)}: ${last_error.message}`);
  return text && h("pre.trace", { tabindex: 0 }, text);
}

export function lastGap({ last_gap }) {
  return last_gap && h("pre.trace", { tabindex: 0 }, `${time(last_gap.time_ms)}: ${last_gap.message}`);
}

/** A task that has lost or skipped data stays RUNNING, so its state alone would say that all is well. */
export function lossBadges({ gaps, skipped_records }) {
  const losses = [[gaps, "gap"], [skipped_records, "skipped record"]].filter(([number]) => number > 0);
  return losses.length > 0 && h("div.badges", losses.map(([number, noun]) => badge(plural(number, noun), "warn")));
}

export const formatConfig = (config) => JSON.stringify(config, null, 2);

/** Reads a JSON object of settings, or the {name, config} of a request to create a connector. Numbers stay as typed. */
export function parseConfig(text) {
  if (!isJson(text) || !text.trim().startsWith("{")) {
    throw new Error('the configuration must be a JSON object, such as {"tasks.max": "1"}');
  }
  const quoted = tokenize(text).map((token) => (/^[-\dtf]/.test(token) ? `"${token}"` : token));
  const parsed = JSON.parse(quoted.join(""));
  const { config: inner, ...others } = parsed;
  const isRequest = inner?.constructor === Object && Object.keys(others).every((key) => key === "name");
  const config = isRequest ? { ...others, ...inner } : parsed;
  const nested = Object.keys(config).find((name) => config[name] instanceof Object);
  if (nested != null) throw new Error(`the value of ${nested} must be a string`);
  return config;
}

function logIn() {
  dialog({
    title: "Log in to Connect",
    action: "Log in",
    content: [
      field("User name", h("input", { name: "user", required: true, autocapitalize: "off" })),
      field("Password", h("input", { name: "password", type: "password", required: true })),
    ],
    submit: async ({ user, password }) => {
      const typed = `${user}:${password}`;
      await post("connect", { credentials: typed });
      credentials = typed;
      // Every part of the page loads again.
      dispatchEvent(new Event("hashchange"));
    },
  });
}

// The parts that pages are made of.

import { pause } from "./api.js";
import { h, render } from "./dom.js";
import { sentence } from "./format.js";

const BROKER_COLORS = 8;
const TOAST_MS = 6000;

let isReadOnly = false;

/** The server refuses changes by itself. This only hides their buttons. */
export function setReadOnly(value) {
  isReadOnly = value;
}

/** The address of a page. Empty parameters are left out. */
export function href(path, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `#/${path}${query && "?"}${query}`;
}

export const topicLink = (name) => h("a.name", { href: href("topic", { name }) }, name);
export const groupLink = ({ name, kind }) =>
  h("a.name", { href: href(kind === "share" ? "queue" : "group", { name }) }, name || "(empty name)");

/** Changes parameters in the address without loading the page again. */
export function remember(view, changes) {
  Object.assign(view.parameters, changes);
  history.replaceState(null, "", href(view.path, view.parameters));
}

/**
 * Shows what `load` returns, and again every `ms` until the view closes. After an outage the old content stays, dimmed.
 * Returns the element, which has a `refresh` method.
 */
export function live(view, ms, load) {
  const problem = h("div");
  const content = h("div.stack", h("p.empty", "Loading…"));
  const element = h("div.stack", problem, content);
  let [latest, hasLoaded, isRefused] = [0, false, false];
  element.refresh = async () => {
    const ticket = ++latest;
    try {
      const loaded = await load();
      if (ticket !== latest) return;
      render(content, loaded);
      render(problem);
      content.classList.remove("stale");
      [hasLoaded, isRefused] = [true, false];
    } catch (error) {
      if (ticket !== latest || view.signal.aborted) return;
      // The shell's banner reports a console that does not answer.
      render(problem, (error.status !== 0 || !hasLoaded) && failure(error));
      isRefused = [400, 403].includes(error.status);
      if (!hasLoaded || isRefused || error.status === 404) render(content);
      content.classList.add("stale");
    }
  };
  (async () => {
    while (!view.signal.aborted) {
      const started = performance.now();
      if (!isRefused) await element.refresh();
      if (!ms) return;
      await pause(Math.max(ms, 4 * (performance.now() - started)));
    }
  })();
  return element;
}

export function heading(title, { parent, actions } = {}) {
  document.title = `${title} · Vltava`;
  const trail = parent && [h("a", { href: href(parent.toLowerCase()) }, parent), h("span.muted", "/")];
  return h("header.heading", h("div.trail", trail, h("h1", title)), h("div.row", actions));
}

/** Links to the tabs of a page; the first is the default. Returns the element and the open tab's content. */
export function tabs(view, kept, pages) {
  const names = Object.keys(pages);
  const current = names.find((name) => name.toLowerCase() === view.parameters.tab) ?? names[0];
  const link = (name) => {
    const target = href(view.path, { ...kept, tab: name.toLowerCase() });
    return h("a", { href: target, "aria-current": name === current && "page" }, name);
  };
  return [h("nav.tabs", { "aria-label": "Sections" }, names.map(link)), pages[current](view)];
}

export function card(title, ...content) {
  return h("section.card", { "aria-label": title }, h("h2", title), content);
}

export function tile(label, value, note, tone) {
  return h("div.tile", { class: tone }, h("span.label", label), h("strong", value), h("span.muted", note));
}

/** The key makes a refresh replace a button whose row now shows something else, so it cannot act on the wrong one. */
export function button(label, onclick, attributes = {}) {
  return h("button", { type: "button", onclick, "data-key": attributes["aria-label"], ...attributes }, label);
}

/** A button that leads to a change. */
export function changeButton(label, onclick, attributes = {}) {
  return button(label, onclick, { ...attributes, hidden: isReadOnly });
}

export function field(label, control, hint) {
  return h("label.field", h("span", label), control, hint && h("small", hint));
}

export function checkbox(label, attributes) {
  return h("label.check", h("input", { type: "checkbox", ...attributes }), label);
}

/** An option is a value or [value, label]. */
export function select(attributes, options, selected) {
  const pairs = options.map((option) => (Array.isArray(option) ? option : [option, option]));
  return h("select", attributes, pairs.map(([value, label]) => h("option", { value, selected: value === selected }, label)));
}

export const badge = (text, tone) => h("span.badge", { class: tone }, text);
export const notice = (text, tone = "warn") => h("p.notice", { class: tone }, sentence(text));
export const failure = (error) => h("p.notice.bad", { role: "alert" }, sentence(error.message));

export function stateBadge(state) {
  const tones = { stable: "good", running: "good", empty: "", stopped: "", paused: "", failed: "bad", dead: "bad" };
  return badge(state, tones[state.toLowerCase()] ?? "warn");
}

export const brokerColor = (id) => `broker-${(id + BROKER_COLORS - 1) % BROKER_COLORS}`;

export function brokerChip(id, isInSync = true) {
  const title = `Broker ${id}${isInSync ? "" : ", out of sync"}`;
  return h("span.chip", { class: isInSync ? brokerColor(id) : "out", title }, id);
}

export function toast(text) {
  const element = h("p", text);
  document.getElementById("toasts").append(element);
  setTimeout(() => element.remove(), TOAST_MS);
}

/**
 * Opens a modal form. `submit` gets the values of its named controls; the dialog closes unless that throws or returns
 * false. Returns the form.
 */
export function dialog({ title, action, isDangerous, content, submit }) {
  const problem = h("div");
  const confirm = h("button", { class: isDangerous ? "danger solid" : "primary" }, action);
  const onsubmit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    render(problem);
    try {
      if ((await submit(Object.fromEntries(new FormData(form)))) !== false) element.close();
    } catch (error) {
      render(problem, failure(error));
    }
    confirm.disabled = false;
    if (element.open && !element.contains(document.activeElement)) confirm.focus();
  };
  const footer = h("footer", button("Cancel", () => element.close()), confirm);
  const form = h("form.stack", { onsubmit, autocomplete: "off" }, h("h2", title), content, problem, footer);
  const element = h("dialog", { "aria-label": title }, form);
  element.addEventListener("close", () => element.remove());
  document.body.append(element);
  element.showModal();
  return form;
}

/** Reads lines of name=value as pairs. */
export function pairs(text) {
  return text.split(/\r?\n/).filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`"${line}" is not written name=value`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}

/** As `integer`. A sign is refused, since its author means a distance, and `advice` says how to give one. */
export function position(text, advice = "") {
  if (/^\s*[+-]/.test(text)) throw new Error(`an offset has no sign${advice}`);
  return integer(text, "offset");
}

/** Checks typed text and returns it as the API takes a 64-bit number. */
export function integer(text, what) {
  const digits = text.trim().replace(/^\+(?=\d)|[\s,](?=\d{3}(?!\d))/g, "");
  if (!/^-?\d+$/.test(digits) || BigInt.asIntN(64, BigInt(digits)) !== BigInt(digits)) {
    throw new Error(`the ${what} must be a whole number of at most 64 bits`);
  }
  return digits;
}

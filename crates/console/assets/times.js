// Times that the user enters.

import { h } from "./dom.js";
import { zone as spellZone } from "./format.js";
import { button, field } from "./widgets.js";

const ISO_8601 = /^(\d{4})-(\d\d)-(\d\d)(?:[T ]\s*(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?\s*(Z|UTC|[+-]\d\d(?::?\d\d)?)?)?$/i;
const AGE = /^(?:\d+(?:\.\d+)?\s*[smhdw]\s*)+(?:ago)?$/;
const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };

/** A text box, which takes pasted times, beside the browser's calendar. */
export function timeField(value) {
  const input = h("input", { name: "time", value, placeholder: "2026-01-31 12:00 or 2h", autocomplete: "off" });
  const onchange = () => {
    input.value = calendar.value.replace("T", " ");
    input.dispatchEvent(new Event("input", { bubbles: true }));
  };
  // It belongs to no form, so that a half-picked date blocks nothing.
  const calendar = h("input.calendar", { type: "datetime-local", form: "", tabindex: -1, "aria-hidden": "true", onchange });
  return h("div.time-field", field("Local time", input), button("Calendar", () => calendar.showPicker()), calendar);
}

/**
 * Milliseconds since 1970, as the API takes them, from ISO 8601, a Unix time in seconds or milliseconds, or an age such
 * as 2h30m. A time without a zone is local, as in commands. `Date` alone would read a bare date as UTC, and
 * February 30 as a day in March.
 */
export function parseTime(typed) {
  const text = typed.trim().replace(/^@/, "");
  if (AGE.test(text)) {
    const age = [...text.matchAll(/([\d.]+)\s*(\w)/g)].reduce((sum, [, number, unit]) => sum + number * UNIT_MS[unit], 0);
    return String(Math.max(0, Math.round(Date.now() - age)));
  }
  if (/^\d{9,10}$/.test(text)) return `${text}000`;
  if (/^\d{12,13}$/.test(text)) return text;
  const [, year, month, day, hour, minute = "00", second = "00", fraction = "", zone = ""] = text.match(ISO_8601) ?? [];
  const offset = /^[+-]/.test(zone) ? `${zone.slice(0, 3)}:${zone.length > 3 ? zone.slice(-2) : "00"}` : zone && "Z";
  const clock = `${(hour ?? "0").padStart(2, "0")}:${minute}:${second}.${fraction.padEnd(3, "0").slice(0, 3)}`;
  const ms = Date.parse(`${year}-${month}-${day}T${clock}${offset}`);
  if (Number.isNaN(ms) || new Date(Date.UTC(year, month - 1, day)).getUTCDate() !== Number(day)) {
    throw new Error("enter a time such as 2026-01-31 12:00, 2026-01-31T12:00:05Z or 1769860800, or an age such as 15m or 7d");
  }
  if (hour && !zone) checkOccursOnce(`${year}-${month}-${day}T${clock}`);
  return String(ms);
}

/** Refuses a local time that the clocks skip or repeat, for which `Date` would guess. */
function checkOccursOnce(local) {
  const offsetAt = (ms) => -new Date(ms).getTimezoneOffset();
  const asUtc = Date.parse(`${local}Z`);
  const offsets = [offsetAt(asUtc - UNIT_MS.d), offsetAt(asUtc + UNIT_MS.d)];
  const fitting = offsets.filter((offset) => offsetAt(asUtc - offset * UNIT_MS.m) === offset);
  if (offsets[0] === offsets[1] || fitting.length === 1) return;
  const problem = fitting.length ? "occurs twice, because the clocks go back" : "does not exist, because the clocks go forward";
  const spellings = offsets.map((offset) => local.replace(".000", "") + spellZone(offset));
  throw new Error(`that local time ${problem}; write ${spellings.join(" or ")}`);
}

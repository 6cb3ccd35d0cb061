// Numbers and times as text. 64-bit values arrive as strings and are exact, except where a unit abbreviates them.

export const UNKNOWN = "–";

export function count(value) {
  return value == null ? UNKNOWN : BigInt(value).toLocaleString("en-US");
}

export function plural(value, noun) {
  return `${count(value)} ${noun}${BigInt(value) === 1n ? "" : "s"}`;
}

export function compact(value) {
  return value == null ? UNKNOWN : value.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 3 });
}

export function bytes(value) {
  if (value == null) return UNKNOWN;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const unit = Math.min(Math.floor(Math.log2(Math.max(Number(value), 1)) / 10), units.length - 1);
  const scaled = Number(value) / 1024 ** unit;
  return `${Number(scaled.toFixed(unit > 0 && scaled < 100 ? 1 : 0))} ${units[unit]}`;
}

export function duration(ms) {
  if (ms == null) return UNKNOWN;
  const seconds = Math.floor(Number(ms) / 1000);
  if (seconds < 10) return `${Math.round(Number(ms) / 100) / 10} s`;
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  if (seconds < 172_800) return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${Math.floor(seconds / 86_400)} d ${Math.floor((seconds % 86_400) / 3600)} h`;
}

/** A short form of a duration, such as 2.5 ms or 1.5 h. */
export function latency(ms) {
  if (ms == null) return UNKNOWN;
  const [unit, length] = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000], ["s", 1000]].find(([, each]) => each <= ms) ?? ["ms", 1];
  return `${compact(ms / length)} ${unit}`;
}

export function percent(value) {
  return value == null ? UNKNOWN : `${compact(value)} %`;
}

/**
 * Local time with its offset, as commands print and take it: 2026-01-31T12:00:00.000+01:00. A timestamp outside the years
 * 1970 to 9999 stays a number.
 */
export function time(ms) {
  if (Number(ms) < 0 || Number(ms) > 253_402_200_000_000) return String(ms);
  const minutes = -Math.round(new Date(Number(ms)).getTimezoneOffset());
  return new Date(Number(ms) + minutes * 60_000).toISOString().slice(0, -1) + zone(minutes);
}

export function timeInSeconds(ms) {
  return time(ms).replace(/\.\d+/, "");
}

/** An offset from UTC, as Z or +01:00. */
export function zone(minutes) {
  return minutes ? (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16) : "Z";
}

export function sentence(text) {
  return text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? "" : ".");
}

/** "a, b, c and 4 more". `total` also counts the names that are not given. */
export function some(names, shown = 3, total = names.length) {
  const rest = total - shown;
  return names.slice(0, shown).join(", ") + (rest > 0 ? ` and ${count(rest)} more` : "");
}

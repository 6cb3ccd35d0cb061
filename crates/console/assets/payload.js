// Keys, values and headers as JSON, text or hex. JSON is laid out token by token, so no number is ever converted.

import { h } from "./dom.js";

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const ESCAPES = /\\\\|(?:\\u[0-9a-fA-F]{4})+/g;
const MAX_INDENT = 40;

/** Longer JSON is laid out without colors, which take an element per token. */
const MAX_COLORED_LENGTH = 100_000;

export const FORMATS = [["", "Automatic"], ["json", "JSON"], ["text", "Text"], ["hex", "Hex"]];

/** A part of a record, {base64, size}, as {bytes, text}. `text` is null unless the bytes are UTF-8. */
export function decode(part) {
  const bytes = Uint8Array.from(atob(part.base64), (character) => character.charCodeAt(0));
  try {
    // A truncated part may end within a character.
    const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
    return { bytes, text: decoder.decode(bytes, { stream: bytes.length < part.size }) };
  } catch {
    return { bytes, text: null };
  }
}

export function toBase64(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** The JSON of a part that was decoded with its schema, unless the format asks for the bytes. */
export function interpreted(part, format) {
  return (format !== "hex" && format !== "text" && part?.schema?.json) || part;
}

/** One line for a table. */
export function preview(stored, format, length = 240) {
  const part = interpreted(stored, format);
  if (!part) return h("em.muted", "null");
  if (!part.size) return h("em.muted", "empty");
  const shown = decode({ ...part, base64: part.base64.slice(0, 4 * length) });
  if (isHex(shown, format)) return h("span.hex", hex(shown.bytes.subarray(0, length)));
  return format !== "text" && /^\s*[{["]/.test(shown.text) ? readable(shown.text) : lossyText(shown);
}

/** All of a part, for a `pre` element. */
export function expanded(stored, format) {
  const part = interpreted(stored, format);
  if (!part?.size) return preview(part);
  const shown = decode(part);
  if (isHex(shown, format)) return hexDump(shown.bytes);
  if (format !== "text" && isJson(shown.text)) return layOut(shown.text);
  return [format === "json" && h("em.muted", "Not JSON, shown as text\n"), lossyText(shown)];
}

export function isJson(text) {
  try {
    JSON.parse(text ?? "");
    return true;
  } catch {
    return false;
  }
}

/** The tokens of valid JSON. */
export function tokenize(text) {
  return text.match(JSON_TOKEN);
}

/** Valid JSON as indented text. */
export function indented(text) {
  return layOut(text, false);
}

/** Shows visible characters beyond ASCII in place of their escapes, which leaves the JSON's meaning unchanged. */
function readable(json) {
  return json.replace(ESCAPES, (escapes) => {
    const characters = JSON.parse(`"${escapes}"`);
    return /^(?:(?!\p{ASCII})[\p{L}\p{M}\p{N}\p{P}\p{S}])+$/u.test(characters) ? characters : escapes;
  });
}

function isHex({ bytes, text }, format) {
  const isControl = (byte) => byte < 9 || (byte > 13 && byte < 32);
  return format === "hex" || (!format && (text == null || bytes.some(isControl)));
}

function lossyText({ bytes, text }) {
  return text ?? new TextDecoder().decode(bytes);
}

function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

function hexDump(bytes) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const text = Array.from(row, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    rows.push(`${at.toString(16).padStart(8, "0")}  ${hex(row).padEnd(47)}  ${text}`);
  }
  return rows.join("\n");
}

/** Valid JSON, indented, for a `pre` element. */
export function layOut(text, isColored = text.length <= MAX_COLORED_LENGTH) {
  const tokens = tokenize(readable(text));
  const [opens, closes] = [(token) => token === "{" || token === "[", (token) => token === "}" || token === "]"];
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  const parts = tokens.map((token, index) => {
    if (opens(token)) return closes(tokens[index + 1]) ? token : (depth++, token + newLine());
    if (closes(token)) return opens(tokens[index - 1]) ? token : (depth--, newLine() + token);
    if (token === ",") return token + newLine();
    if (token === ":") return ": ";
    const kind = tokens[index + 1] === ":" ? "key" : token.startsWith('"') ? "string" : "literal";
    return isColored ? h(`span.json-${kind}`, token) : token;
  });
  return isColored ? h("span", parts.reduce(appended, document.createDocumentFragment())) : parts.join("");
}

function appended(fragment, part) {
  fragment.append(part);
  return fragment;
}

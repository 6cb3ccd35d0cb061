// Shows the findings of `vltava doctor`. The server decides what is a problem, and how bad it is.

import { get, pause } from "./api.js";
import { h, render } from "./dom.js";
import { plural } from "./format.js";
import { badge, button, heading, href, notice } from "./widgets.js";

const POLL_MS = 2000;
const CHECKING_MS = 500;
/** The server answers within two seconds. A broker that hangs must not leave the badge green for long. */
const TIMEOUT_MS = 10_000;
const TONES = { critical: "bad", warning: "warn", unknown: "unknown", note: "unknown" };

/** Emits "change" after each response. */
export class Findings extends EventTarget {
  /** Null while there is no current one. */
  verdict = null;
  error = null;
  #wantsRefresh = false;
  #wake = () => {};

  /** Asks for a new examination, as soon as the server allows one. */
  refresh() {
    this.#wantsRefresh = true;
    this.#wake();
  }

  async run() {
    for (;;) {
      const refresh = this.#wantsRefresh;
      this.#wantsRefresh = false;
      try {
        [this.verdict, this.error] = [(await get("findings", { refresh }, AbortSignal.timeout(TIMEOUT_MS))).verdict, null];
      } catch (error) {
        [this.verdict, this.error] = [null, error];
        this.#wantsRefresh ||= refresh;
      }
      this.dispatchEvent(new Event("change"));
      const wait = this.error || (this.verdict && !this.#wantsRefresh) ? POLL_MS : CHECKING_MS;
      await Promise.race([pause(wait), new Promise((resolve) => (this.#wake = resolve))]);
    }
  }

  /** The tone of a check's worst finding. */
  toneOf(check) {
    return TONES[this.verdict?.findings.find((finding) => finding.check === check)?.severity];
  }
}

export function healthBadge({ verdict, error }) {
  const link = (text, tone) => h("a.badge.health", { class: tone, href: href("findings") }, text);
  if (error) return link(error.status === 0 || error.name === "TimeoutError" ? "No contact" : "Not checked", "bad");
  if (!verdict) return link("Checking…", "unknown");
  return link(verdict.summary, verdict.severity ? TONES[verdict.severity] : "good");
}

export function worstFinding({ verdict }) {
  const worst = verdict?.severity && verdict.findings[0];
  return worst && h("p.notice.worst", { class: TONES[worst.severity] }, `${worst.check}: ${worst.problem}. `,
    h("a", { href: href("findings") }, `See ${plural(verdict.total, "finding")}`));
}

export function findingsPage({ findings, signal }) {
  const body = h("div.stack");
  const show = () => render(body, content(findings));
  findings.addEventListener("change", show, { signal });
  show();
  return [heading("Findings", { actions: button("Check again", () => findings.refresh()) }), body];
}

function content({ verdict, error }) {
  if (error) return notice(`nothing could be checked: ${error.message}`, "bad");
  if (!verdict) return h("p.empty", "Examining the cluster…");
  const omitted = verdict.total - verdict.findings.length;
  const hasGap = verdict.findings.some(({ problem }) => problem.startsWith("not checked"));
  return [
    h("p.muted", "The checks of ", h("code", "vltava doctor"), `, run with your rights ${verdict.age_seconds} s ago.`),
    !verdict.severity && notice(hasGap ? "No problem found." : "No problem found. All checks ran.", "good"),
    verdict.findings.map(entry),
    omitted > 0 && h("p.muted", h("code", "vltava doctor"), ` lists ${plural(omitted, "more finding")}.`),
  ];
}

function entry({ severity, check, problem, fix, command }) {
  const advice = fix.split("`").map((part, index) => (index % 2 ? h("code", part) : part));
  return h("article.card.finding",
    h("div.row", badge(severity, TONES[severity]), h("span.muted", check)),
    h("strong", problem), h("p", advice), command && h("pre", command));
}

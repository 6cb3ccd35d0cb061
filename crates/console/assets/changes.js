// What the pages' changes share: which of them are offered, their previews, and the jobs that carry them out.

import { get, pause, post } from "./api.js";
import { h, render } from "./dom.js";
import { timeInSeconds } from "./format.js";
import { card, dialog, field, notice } from "./widgets.js";

const OFFERS_MS = 3000;
const JOB_POLL_MS = 400;

/**
 * Shows `buttons(offers, state)`, where `offers` says what the brokers accept from this user for the cluster, or for the
 * named topic or group. The element's `update(state)` passes on what the page has loaded.
 */
export function offered(view, resource, name, buttons) {
  const element = h("div.offered");
  let [offers, state] = [null, null];
  element.update = (latest) => {
    state = latest;
    render(element, offers && buttons(offers, state));
  };
  (async () => {
    while (!view.signal.aborted) {
      try {
        offers = await get(`${resource}/offers`, { name }, view.signal);
      } catch ({ status }) {
        // The page's content reports the error.
        if (status === 403) return;
        if (status === 404) offers = null;
      }
      element.update(state);
      await pause(OFFERS_MS);
    }
  })();
  return element;
}

/**
 * A form whose first submit calls `preview(values, run)` and shows `show(found)`. The second calls
 * `apply(values, found, run)`, unless the form changed in between or `isReady(found)` is false. `run(path, body)` runs a job.
 * With `confirmed`, the user also types the name of that thing. `adjust(controls)` follows every edit.
 */
export function previewDialog({ action, content, confirmed, adjust, preview, show, isReady = () => true, apply, ...rest }) {
  const [shown, progress] = [h("div.stack.outcome"), h("div")];
  const typed = h("input", { name: "confirmation", autocapitalize: "off" });
  const confirmation = field(`Type the ${confirmed}'s name`, typed);
  const run = (path, body) => runJob(path, body, progress);
  let [previewed, edits] = [null, 0];
  const form = dialog({
    ...rest,
    content: [content, shown, confirmed && confirmation, progress],
    submit: async (values) => {
      if (!previewed) {
        const [asked, found] = [edits, await preview(values, run)];
        if (asked === edits) display(found);
        return false;
      }
      return apply(values, previewed, run).catch((error) => {
        if (error.status === 409) display(null);
        throw error;
      });
    },
  });
  const display = (found) => {
    previewed = found && isReady(found) ? found : null;
    form.querySelector("footer").lastChild.textContent = previewed ? action : "Preview";
    [confirmation.hidden, typed.value] = [!previewed, ""];
    adjust?.(form.elements);
    render(shown, found && show(found));
    if (found) form.querySelector("footer").scrollIntoView({ block: "nearest" });
    typed.focus();
  };
  form.oninput = ({ target }) => {
    if (target === typed) return;
    edits++;
    display(null);
  };
  display(null);
}

/** Starts a job, and shows its progress in an element for as long as that is on the page. Returns its result and id. */
export async function runJob(path, body, progress) {
  const { job } = await post(path, body);
  try {
    while (progress.isConnected) {
      const { step, result, error } = await get("job", { job });
      if (error) throw new Error(error);
      if (result) return { ...result, job };
      render(progress, working(step));
      // `pause` would stop in a hidden tab, and the console would drop the preview.
      await new Promise((resolve) => setTimeout(resolve, JOB_POLL_MS));
    }
    throw new Error("the form was closed");
  } finally {
    render(progress);
  }
}

/** A job that a page has loaded. `show` presents its result. */
export function jobCard(title, { started, step, result, error }, show) {
  const outcome = error ? verbatim(error, "bad") : result ? [show(result), remarks(result)] : working(step);
  return card(title, h("div.stack.outcome",
    h("p.muted", `Started at ${timeInSeconds(started)}.`, !error && !result && " It continues if you close this page."), outcome));
}

/** The failure and the notices in a result. */
export function remarks({ failure, notices }) {
  return [failure && notice(failure, "bad"), notices.map((line) => verbatim(line, "warn"))];
}

/** Shows the notices of a completed change on the page at `target`, or on this one, until the user leaves it. */
export function announce({ notices }, target = location.hash) {
  const show = () => {
    document.querySelector(".announced")?.remove();
    document.querySelector("main .heading").after(h("div.stack.announced", notices.map((line) => notice(line, "accent"))));
  };
  if (target === location.hash) return show();
  addEventListener("hashchange", show, { once: true });
  location.hash = target;
}

/** For a line that may begin with a name, which must keep its case. */
export function verbatim(line, tone) {
  return h("p.notice", { class: tone }, line);
}

function working(step) {
  return h("p.muted", { role: "status" }, step ? `Waiting: ${step}.` : "Working…");
}

// The dialogs that show what a change will do to the cluster, before they make it.

import { post } from "./api.js";
import { h, render } from "./dom.js";
import { dialog, notice } from "./widgets.js";

/**
 * A form that submits a harmless change at once. For a harmful one it shows the effects, and submits on the next click.
 * `change(values)` describes the change to the API.
 */
export function forecastDialog({ change, action, content, submit, ...rest }) {
  const shown = h("div.stack.outcome", { role: "status" });
  let [isConfirming, edits] = [false, 0];
  const form = dialog({
    ...rest,
    action,
    content: [content, shown],
    submit: async (values) => {
      if (!isConfirming) {
        const [asked, forecast] = [edits, await ask(change(values))];
        if (asked !== edits || !form.isConnected) return false;
        if (forecast.effects.length > 0) {
          display(forecast);
          return false;
        }
      }
      return submit(values);
    },
  });
  const confirm = form.querySelector("footer").lastChild;
  const display = (forecast) => {
    isConfirming = Boolean(forecast);
    confirm.textContent = isConfirming ? `${action} anyway` : action;
    confirm.className = isConfirming ? "danger solid" : "primary";
    render(shown, forecast && effects(forecast));
  };
  form.oninput = () => {
    edits++;
    display(null);
  };
  return form;
}

/** Asks whether to delete something. The button waits for the forecast of `change`. */
export function deletionDialog({ change, content, fields, ...rest }) {
  const shown = h("div.stack.outcome", { role: "status" }, h("p.muted", "Checking what this will do…"));
  const form = dialog({ action: "Delete", isDangerous: true, ...rest, content: [content, shown, fields] });
  const confirm = form.querySelector("footer").lastChild;
  confirm.disabled = true;
  ask(change).then((forecast) => {
    render(shown, effects(forecast));
    confirm.disabled = false;
  });
}

/** Nothing for a harmless change. */
export function effects({ effects: lines, undo, gaps }) {
  return lines.length > 0 && [
    lines.map((line) => notice(line)),
    gaps.length > 0 && h("p.muted", `The forecast is incomplete: ${gaps.join("; ")}.`),
    undo.length > 0 && h("div.undo", h("span.muted", "To undo it:"), undo.map((command) => h("code", command))),
  ];
}

/** A forecast that fails blocks nothing. */
function ask(change) {
  return post("forecast", change).catch(() => ({ effects: [] }));
}

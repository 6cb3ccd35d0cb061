// The dialogs that show what a change will do to the cluster, before they make it.

import { post } from "./api.js";
import { h, render } from "./dom.js";
import { dialog, notice } from "./widgets.js";

/** The status with which the API refuses a destructive change. The last line of its message is for scripts. */
const DESTRUCTIVE = 428;

/**
 * A form that submits a harmless change at once. For a harmful one it shows the effects, and submits on the next click.
 * `change(values)` describes the change to the API. `submit(values, allowsDestructive)` makes it.
 */
export function forecastDialog({ change, action, content, submit, ...rest }) {
  const shown = h("div.stack.outcome", { role: "status" });
  let [displayed, edits] = [null, 0];
  const form = dialog({
    ...rest,
    action,
    content: [content, shown],
    submit: async (values) => {
      const asked = edits;
      if (!displayed) {
        const forecast = await ask(change(values));
        if (asked !== edits || !form.isConnected) return false;
        if (forecast.effects.length > 0) {
          display(forecast);
          return false;
        }
      }
      try {
        return await submit(values, displayed?.is_destructive ?? false);
      } catch (error) {
        if (error.status !== DESTRUCTIVE) throw error;
        if (asked === edits) display({ effects: error.message.split("\n").slice(0, -1), undo: [], gaps: [], is_destructive: true });
        return false;
      }
    },
  });
  const confirm = form.querySelector("footer").lastChild;
  const display = (forecast) => {
    displayed = forecast;
    confirm.textContent = forecast ? `${action} anyway` : action;
    confirm.className = forecast ? "danger solid" : "primary";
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

/** If it fails, the route of the change still refuses a destructive one. */
function ask(change) {
  return post("forecast", change).catch(() => ({ effects: [] }));
}

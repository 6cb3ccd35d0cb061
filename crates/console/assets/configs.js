// The table of a topic's or a broker's configs.

import { post } from "./api.js";
import { h } from "./dom.js";
import { forecastDialog } from "./forecast.js";
import { table } from "./tables.js";
import { badge, changeButton, field, live, toast } from "./widgets.js";

/**
 * `kind` is "topic" or "broker". `load()` gives the configs, and `target(config, form)` says whose config a change sets.
 * `resets` says what removing an override does, by its source. `fields(config)` are more controls for the form that sets a value.
 */
export function configsTab(view, { kind, load, target, resets, fields }) {
  let configs = null;
  const reload = () => {
    configs = null;
    if (!view.signal.aborted) list.refresh();
  };
  const request = (config, value, form) => ({ ...target(config, form), config: config.name, value });
  const change = (config, value, form) => ({ change: `${kind}_config`, ...request(config, value, form) });
  const submit = async (config, value, form, allowsDestructive) => {
    await post(`${kind}/configs`, { ...request(config, value, form), allow_destructive: allowsDestructive });
    toast(value == null ? `Removed the override of ${config.name}.` : `Set ${config.name}.`);
    reload();
    // A broker may answer before it has applied the change.
    setTimeout(reload, 1000);
  };
  const edit = (config) => {
    const attributes = config.sensitive && { type: "password", required: true, autocomplete: "new-password" };
    forecastDialog({
      title: `Set ${config.name}`,
      action: "Save",
      content: [
        config.documentation && h("p.muted", config.documentation),
        field("Value", h("input", { name: "value", value: config.value, ...attributes }), unitHint(config)),
        fields?.(config),
      ],
      change: (form) => change(config, form.value, form),
      submit: (form, allowsDestructive) => submit(config, form.value, form, allowsDestructive),
    });
  };
  const reset = (config) => forecastDialog({
    title: `Reset ${config.name}`,
    action: "Reset",
    content: h("p", resets[config.source]),
    change: () => change(config, null),
    submit: (_, allowsDestructive) => submit(config, null, undefined, allowsDestructive),
  });
  const list = live(view, 0, async () => {
    const all = (configs ??= (await load()).configs);
    return h("div.card.configs", table(all, {
      Name: ({ name, documentation }) => [
        h("span", { title: documentation }, name), documentation?.startsWith("Has no effect") && [" ", badge("no effect")],
      ],
      Value: ({ value, text, sensitive }) =>
        (sensitive ? h("em.muted", "hidden") : value ? [text && `${text} `, h("code", { class: text && "muted" }, value)] : null),
      Source: ({ source }) => badge(source, source in resets && "accent"),
      "#": (config) => h("span.row.actions", config.scopes && [
        config.source in resets && changeButton("Reset", () => reset(config), { "aria-label": `Reset ${config.name}` }),
        !config.read_only && config.scopes.length > 0 &&
          changeButton("Edit", () => edit(config), { "aria-label": `Edit ${config.name}` }),
      ]),
    }, null, { noun: "configs", size: Infinity }));
  });
  return list;
}

function unitHint({ name, text }) {
  const examples = /[.](ms|seconds|minutes|hours)$/.test(name) ? "30s, 12h or 7d" : /[.]bytes$/.test(name) && "500MB or 1GiB";
  return [text && `Now ${text}.`, examples && `A number, or a value such as ${examples}.`].filter(Boolean).join(" ");
}

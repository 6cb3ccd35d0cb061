// The connectors of a Connect worker, and the form that creates one.

import { h, render } from "./dom.js";
import { sentence } from "./format.js";
import { previewTable, table } from "./tables.js";
import { changeButton, dialog, failure, field, heading, href, select, stateBadge, toast } from "./widgets.js";
import { ask, formatConfig, lastError, liveFromWorker, lossBadges, parseConfig, progressColumn } from "./worker.js";

export function connectPage(view) {
  const actions = h("div.row");
  const create = () => ask("connect/plugins").then(createConnector, (error) => toast(sentence(error.message)));
  const list = liveFromWorker(view, 3000, async () => {
    const { url, connectors, may_change } = await ask("connect", {}, view.signal);
    if (!url) {
      return h("div.card", h("p.empty", "Set ", h("code", "vltava.console.connect.url"),
        " on this broker to see the connectors of a Connect worker here."));
    }
    render(actions, may_change && changeButton("Create connector", create, { class: "primary" }));
    return [h("p.muted", "Worker ", h("code", url)), h("div.card", table(connectors, {
      Connector: ({ name }) => h("a.name", { href: href("connector", { name }) }, name),
      Type: ({ type }) => type,
      State: ({ connector }) => stateBadge(connector.state),
      Tasks: ({ tasks }) =>
        (tasks.length ? tasks.map((task) => [h("div.row", `Task ${task.id}`, stateBadge(task.state)), lossBadges(task)]) : null),
      "Last progress": progressColumn(({ tasks }) => tasks),
      "Last error": ({ connector, tasks }) => [connector, ...tasks].map(lastError).find(Boolean),
    }, "The worker has no connectors."))];
  });
  return [heading("Connect", { actions }), list];
}

function createConnector({ plugins }) {
  const editor = h("textarea", { name: "config", rows: 10, required: true, spellcheck: "false" });
  const reference = h("div");
  let template = "";
  const onchange = async ({ target }) => {
    const chosen = target.value;
    try {
      const { settings } = chosen ? await ask("connect/plugin", { name: chosen }) : { settings: [] };
      if (target.value !== chosen) return;
      const required = settings.filter(({ name, required }) => required && !["name", "connector.class"].includes(name));
      const values = Object.fromEntries([["connector.class", chosen], ...required.map(({ name }) => [name, ""])]);
      // What the user has typed stays.
      if (editor.value === template) editor.value = template = chosen && formatConfig(values);
      render(reference, chosen && settingsReference(settings));
    } catch (error) {
      render(reference, failure(error));
    }
  };
  const choices = plugins.map((plugin) => [plugin.class, plugin.class.split(".").pop()]);
  dialog({
    title: "Create connector",
    action: "Create",
    content: [
      h("div.columns",
        field("Name", h("input", { name: "name", autocapitalize: "off" })),
        field("Template", select({ onchange }, [["", "None"], ...choices]))),
      field("Configuration", editor, "A JSON object of settings, or a whole request to POST /connectors."),
      reference,
    ],
    submit: async (values) => {
      const config = parseConfig(values.config);
      const name = values.name.trim() || config.name?.trim();
      if (!name) throw new Error("enter a name");
      await ask("connector/change", { name, action: "create", config: { ...config, name } });
      toast(`Created ${name}.`);
      location.hash = href("connector", { name });
    },
  });
}

function settingsReference(settings) {
  return h("details", h("summary", "Settings of this plugin"), previewTable(settings, {
    Name: ({ name }) => h("code", name),
    Default: ({ default_value }) => (default_value ? h("code", default_value) : null),
    Meaning: ({ documentation }) => documentation,
  }, "The plugin describes none."));
}

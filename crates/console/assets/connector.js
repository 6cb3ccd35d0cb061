// One connector: its state, tasks, configuration, topics and offsets, and the actions on them.

import { h, render } from "./dom.js";
import { UNKNOWN, count, sentence } from "./format.js";
import { indented, isJson, layOut } from "./payload.js";
import { by, table } from "./tables.js";
import { changeButton, checkbox, dialog, field, heading, href, stateBadge, tabs, tile, toast, topicLink } from "./widgets.js";
import { ask, formatConfig, lastError, lastGap, liveFromWorker, parseConfig, progressColumn } from "./worker.js";

export function connectorPage(view) {
  const name = (view.parameters.name ??= "");
  const actions = h("div.row");
  const pages = { Tasks: tasksTab, Configuration: configTab, Topics: topicsTab, Offsets: offsetsTab };
  const sections = h("div.stack", { hidden: true });
  const summary = liveFromWorker(view, 2000, async () => {
    const { status, may_change } = await ask("connector/status", { name }, view.signal);
    const { type, connector, tasks } = status;
    // Until the worker has answered, the tabs would only repeat its refusal.
    if (sections.hidden) sections.append(h("div.stack", tabs(view, { name }, pages)));
    sections.hidden = false;
    render(actions, may_change && actionButtons(name, connector.state, summary.refresh));
    const running = tasks.filter((task) => task.state === "RUNNING").length;
    return [
      h("div.tiles",
        tile("State", connector.state, connector.worker_id, connector.state === "FAILED" && "bad"),
        tile("Type", type ?? UNKNOWN, "connector"),
        tile("Tasks", `${count(running)} of ${count(tasks.length)}`, "running", tasks.some((task) => task.state === "FAILED") && "bad")),
      connector.trace && h("div.notice.bad", lastError(connector)),
    ];
  });
  return [heading(name, { parent: "Connect", actions }), summary, sections];
}

const change = (name, action, details) => ask("connector/change", { name, action, ...details });

function actionButtons(name, state, refresh) {
  const subject = h("strong.name", name);
  const now = (label, action) => changeButton(label, () =>
    change(name, action).then(refresh, (error) => toast(sentence(error.message))), { "data-key": action });
  const stop = () => dialog({
    title: "Stop connector",
    action: "Stop",
    content: h("p", "This shuts down the tasks of ", subject, " until it is resumed. Its configuration and offsets stay."),
    submit: () => change(name, "stop").then(refresh),
  });
  const restart = () => dialog({
    title: "Restart connector",
    action: "Restart",
    content: [
      h("p", "This restarts ", subject, " and its tasks from their committed offsets."),
      checkbox("Only what has failed", { name: "failed" }),
    ],
    submit: async ({ failed }) => {
      await change(name, "restart", { only_failed: Boolean(failed) });
      toast(`Asked ${name} to restart.`);
      refresh();
    },
  });
  const remove = () => dialog({
    title: "Delete connector",
    action: "Delete",
    isDangerous: true,
    content: h("p", "This stops ", subject, " and deletes its configuration. It cannot be undone. Its topics and offsets stay."),
    submit: async () => {
      await change(name, "delete");
      toast(`Deleted ${name}.`);
      location.hash = href("connect");
    },
  });
  return [
    ["PAUSED", "STOPPED"].includes(state) ? now("Resume", "resume") : now("Pause", "pause"),
    changeButton("Stop", stop, { disabled: state === "STOPPED" }),
    changeButton("Restart", restart, { disabled: state === "STOPPED" }),
    changeButton("Delete", remove, { class: "danger" }),
  ];
}

function tasksTab(view) {
  const { name } = view.parameters;
  const restart = (task) => dialog({
    title: `Restart task ${task}`,
    action: "Restart",
    content: h("p", "The task starts again from its committed offsets."),
    submit: async () => {
      await change(name, "restart_task", { task });
      toast(`Asked task ${task} to restart.`);
      list.refresh();
    },
  });
  const list = liveFromWorker(view, 2000, async () => {
    const { status, may_change } = await ask("connector/status", { name }, view.signal);
    return h("div.card", table(status.tasks, {
      Task: ({ id }) => `Task ${id}`,
      State: ({ state }) => stateBadge(state),
      Worker: (task) => task.worker_id,
      "Last progress": progressColumn((task) => [task]),
      "Last error": lastError,
      // Kafka's worker reports none of these.
      ...(status.tasks.some(({ gaps }) => gaps != null) && {
        "#Skipped records": by(({ skipped_records }) => skipped_records, count),
        "#Gaps": by(({ gaps }) => gaps, count),
        "Last gap": lastGap,
      }),
      "#": ({ id }) => h("span.row.actions",
        may_change && changeButton("Restart", () => restart(id), { "aria-label": `Restart task ${id}` })),
    }, "The connector has no tasks."));
  });
  return list;
}

function configTab(view) {
  const { name } = view.parameters;
  const edit = (config) => dialog({
    title: `Configure ${name}`,
    action: "Save and restart",
    content: field("Configuration", editor(formatConfig(config)), "A value of [hidden] keeps the secret that it stands for."),
    submit: ({ text }) => change(name, "configure", { config: parseConfig(text) }).then(list.refresh),
  });
  const list = liveFromWorker(view, 5000, async () => {
    const { config, may_change } = await ask("connector/config", { name }, view.signal);
    return [
      h("div.card.configs", table(Object.entries(config), { Name: ([key]) => key, Value: ([, value]) => h("code", value) })),
      h("div.row", may_change && changeButton("Edit configuration", () => edit(config))),
    ];
  });
  return list;
}

function topicsTab(view) {
  const { name } = view.parameters;
  const reset = () => dialog({
    title: "Reset the list of topics",
    action: "Reset",
    content: h("p", "The worker forgets which topics the connector has used. No topic is deleted."),
    submit: () => change(name, "reset_topics").then(list.refresh),
  });
  const list = liveFromWorker(view, 3000, async () => {
    const { topics, may_change } = await ask("connector/topics", { name }, view.signal);
    return [
      h("div.card", table(topics, { Topic: topicLink }, "The connector has used no topic yet.")),
      h("div.row", may_change && changeButton("Reset list", reset)),
    ];
  });
  return list;
}

function offsetsTab(view) {
  const { name } = view.parameters;
  const edit = (offsets) => dialog({
    title: "Edit offsets",
    action: "Save",
    isDangerous: true,
    content: field("Offsets", editor(indented(offsets)),
      "The connector will skip or repeat records. An offset of null resets its partition."),
    submit: async ({ text }) => {
      if (!isJson(text)) throw new Error("the offsets are not valid JSON");
      await change(name, "alter_offsets", { offsets: text });
      await list.refresh();
    },
  });
  const reset = () => dialog({
    title: "Reset offsets",
    action: "Reset",
    isDangerous: true,
    content: h("p", "This deletes the offsets of ", h("strong.name", name),
      ". When it is resumed, it starts over and may copy all its records again."),
    submit: () => change(name, "reset_offsets").then(list.refresh),
  });
  const list = liveFromWorker(view, 3000, async () => {
    const { offsets, may_change } = await ask("connector/offsets", { name }, view.signal);
    const { status } = await ask("connector/status", { name }, view.signal);
    const whileStopped = status.connector.state !== "STOPPED" && { disabled: true, title: "Stop the connector first" };
    return [
      h("pre.card.document", { tabindex: 0, role: "region", "aria-label": "Committed offsets" }, layOut(offsets)),
      h("div.row", may_change && [
        changeButton("Edit offsets", () => edit(offsets), { ...whileStopped }),
        changeButton("Reset offsets", reset, { class: "danger", ...whileStopped }),
      ]),
    ];
  });
  return list;
}

function editor(text) {
  return h("textarea", { name: "text", rows: 14, required: true, spellcheck: "false" }, text);
}

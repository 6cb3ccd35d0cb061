// The status of a Connect worker's connectors.

import { post } from "./api.js";
import { h } from "./dom.js";
import { duration, time } from "./format.js";
import { button, dialog, field, heading, live, stateBadge, table } from "./widgets.js";

/** For the worker's basic authentication. Kept until the page is reloaded. */
let credentials = null;

export function connectPage(view) {
  const logIn = () => dialog({
    title: "Log in to Connect",
    action: "Log in",
    content: [
      field("User name", h("input", { name: "user", required: true })),
      field("Password", h("input", { name: "password", type: "password", required: true })),
    ],
    submit: async ({ user, password }) => {
      const typed = `${user}:${password}`;
      if ((await post("connect", { credentials: typed })).needs_login) throw new Error("Connect refused the login");
      credentials = typed;
      await list.refresh();
    },
  });
  const list = live(view, 3000, async () => {
    const { url, needs_login, connectors } = await post("connect", { credentials }, view.signal);
    if (!url) {
      return h("div.card", h("p.empty", "Set ", h("code", "vltava.console.connect.url"),
        " on this broker to see the connectors of a Connect worker here."));
    }
    if (needs_login) return h("div.card", h("p.empty", `The worker at ${url} asks for a login. `, button("Log in to Connect", logIn)));
    return [h("p.muted", "Worker ", h("code", url)), h("div.card", table(connectors, {
      Connector: ({ name }) => h("span.name", name),
      Type: ({ type }) => type,
      State: ({ connector }) => stateBadge(connector.state),
      Tasks: ({ tasks }) => tasks.map((task) => h("div.row", `Task ${task.id}`, stateBadge(task.state))),
      "Last progress": ({ tasks }) => {
        const last = Math.max(0, ...tasks.map((task) => task.last_progress_ms ?? 0));
        return last ? `${duration(Math.max(0, Date.now() - last))} ago` : null;
      },
      "Last error": ({ connector, tasks }) => [connector, ...tasks].map(problem).find(Boolean),
    }, "The worker has no connectors."))];
  });
  return [heading("Connect"), list];
}

function problem({ trace, last_error }) {
  const text = trace ?? (last_error && `${time(last_error.time_ms)}: ${last_error.message}`);
  return text && h("pre.trace", { tabindex: 0 }, text);
}

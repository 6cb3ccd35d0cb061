// ACLs, SCRAM users and client quotas.

import { get, post } from "./api.js";
import { h, render } from "./dom.js";
import { deletionDialog, effects, forecastDialog } from "./forecast.js";
import { bytes } from "./format.js";
import { table } from "./tables.js";
import { badge, changeButton, dialog, field, heading, live, notice, select, tabs } from "./widgets.js";

export function securityPage(view) {
  return [heading("Security"), tabs(view, {}, { ACLs: aclsTab, Users: usersTab, Quotas: quotasTab })];
}

function aclsTab(view) {
  const add = h("div");
  const describe = (acl) => `${acl.permission} ${acl.operation} on ${acl.resource_type} ${acl.resource_name} for ${acl.principal}`;
  const list = live(view, 0, async () => {
    const [found, { security: mayChange }] = await Promise.all(["acls", "cluster/offers"].map((path) => get(path, {}, view.signal)));
    const open = () => addAcl(new Map(found.operations), (acl) => change(view, list, "acls", acl));
    render(add, mayChange && changeButton("Add ACL", open, { class: "primary" }));
    return h("div.card", table(found.acls, {
      Principal: (acl) => h("span.name", acl.principal),
      Permission: (acl) => badge(acl.permission, acl.permission === "ALLOW" ? "good" : "bad"),
      Operation: (acl) => acl.operation,
      Type: (acl) => acl.resource_type,
      Resource: (acl) => h("span.row", h("code", acl.resource_name), acl.pattern_type === "PREFIXED" && badge("prefix")),
      Host: (acl) => acl.host,
      "#": (acl) => mayChange && removal(view, list, describe(acl), "acls/delete", acl, "remove_acl"),
    }, "No ACLs found.", { noun: "ACLs" }));
  });
  return [add, list];
}

function addAcl(operations, submit) {
  const operation = select({ name: "operation" }, operations.get("TOPIC"));
  const onchange = ({ target }) => {
    render(operation, operations.get(target.value).map((name) => h("option", name)));
    if (target.value === "CLUSTER") form.elements.resource_name.value = "kafka-cluster";
  };
  const text = (name, attributes) => h("input", { name, required: true, ...attributes });
  const form = forecastDialog({
    title: "Add ACL",
    action: "Add",
    content: [
      h("div.columns", field("Principal", text("principal", { placeholder: "User:alice" })), field("Host", text("host", { value: "*" }))),
      h("div.columns",
        field("Resource type", select({ name: "resource_type", onchange }, [...operations.keys()])),
        field("Pattern", select({ name: "pattern_type" }, ["LITERAL", "PREFIXED"]))),
      field("Resource name", text("resource_name"), "The literal * matches every resource of the type."),
      h("div.columns", field("Permission", select({ name: "permission" }, ["ALLOW", "DENY"])), field("Operation", operation)),
    ],
    change: (acl) => ({ change: "add_acl", ...acl }),
    submit: (acl, allowsDestructive) => submit({ ...acl, allow_destructive: allowsDestructive }),
  });
}

function usersTab(view) {
  const add = h("div");
  const list = live(view, 0, async () => {
    const [{ users }, { security: mayChange }] = await Promise.all(["users", "cluster/offers"].map((path) => get(path, {}, view.signal)));
    const open = () => addUser((credential) => change(view, list, "users", credential));
    render(add, mayChange && changeButton("Add user", open, { class: "primary" }));
    return h("div.card", table(users, {
      User: (user) => h("span.name", user.name),
      Mechanism: (user) => user.mechanism,
      "#Iterations": (user) => user.iterations,
      "#": ({ name, mechanism }) =>
        mayChange && removal(view, list, `the ${mechanism} credential of ${name}`, "users", { name, mechanism, password: null }, "delete_credential"),
    }, "No SCRAM users found.", { noun: "users" }));
  });
  return [add, list];
}

/** For a user that exists, the dialog says so, and replaces the password on the next click. */
function addUser(submit) {
  const shown = h("div.stack.outcome", { role: "status" });
  let replaced = null;
  const form = dialog({
    title: "Add a user or change a password",
    action: "Save",
    content: [
      field("User name", h("input", { name: "name", required: true, oninput: () => askToReplace(null) })),
      field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" })),
      field("Mechanism", select({ name: "mechanism" }, ["SCRAM-SHA-512", "SCRAM-SHA-256"])),
      shown,
    ],
    submit: async (credential) => {
      try {
        return await submit({ ...credential, replace: credential.name === replaced });
      } catch (error) {
        if (error.status !== 409) throw error;
        const { name, mechanism } = credential;
        askToReplace(name, await post("forecast", { change: "set_password", name, mechanism }).catch(() => null));
        return false;
      }
    },
  });
  const askToReplace = (name, forecast) => {
    const confirm = form.querySelector("footer").lastChild;
    replaced = name;
    confirm.textContent = name ? "Replace password" : "Save";
    confirm.className = name ? "danger solid" : "primary";
    render(shown, name && notice(`User ${name} already exists. Its clients will need the new password to log in again, with any mechanism.`), forecast && effects(forecast));
  };
}

function quotasTab(view) {
  const list = live(view, 0, async () => {
    const { quotas } = await get("quotas", {}, view.signal);
    return h("div.card", table(quotas, {
      Entity: ({ entity }) => Object.entries(entity).map(([type, name]) => h("div", `${type} `, name ?? badge("default"))),
      Quota: (quota) => quota.key,
      "#Value": {
        cell: ({ key, value }) => (key.endsWith("byte_rate") ? [`${bytes(value)}/s `, h("code.muted", value)] : value),
        value: (quota) => quota.value,
      },
    }, "No quotas are set."));
  });
  return list;
}

async function change(view, list, path, body) {
  await post(path, body);
  list.refresh();
  // Another broker may answer before it has applied the change.
  setTimeout(() => view.signal.aborted || list.refresh(), 1000);
}

function removal(view, list, what, path, body, kind) {
  const confirm = () => deletionDialog({
    title: "Delete",
    change: { change: kind, ...body },
    content: h("p", "This deletes ", h("strong.name", what), "."),
    submit: () => change(view, list, path, body),
  });
  return h("span.row.actions", changeButton("Delete", confirm, { class: "danger", "aria-label": `Delete ${what}` }));
}

// The forms that create, change, verify, promote and delete a mirror.

import { post } from "./api.js";
import { announce, previewDialog, remarks, runJob } from "./changes.js";
import { h } from "./dom.js";
import { plural, some } from "./format.js";
import { previewTable } from "./tables.js";
import { badge, checkbox, dialog, field, href, notice, select } from "./widgets.js";

const PATTERNS = "Names or regular expressions, separated by commas.";

export function createMirror() {
  const request = (values) => ({ name: values.name.trim(), source: readSource(values), ...readSettings(values), ...readKinds(values) });
  previewDialog({
    title: "Create mirror",
    action: "Create",
    content: [field("Name", h("input", { name: "name", required: true })), sourceFields(), settingsFields({}), kindsField()],
    preview: (values, run) => run("mirrors/assess", request(values)),
    show: ({ findings }) => previewTable(findings.toSorted((a, b) => a.is_carried_over - b.is_carried_over), {
      What: ({ kind, name, detail }) => [h("div.name", `${kind} ${name}`), h("div.muted", detail)],
      "Carries over": ({ is_carried_over }) => (is_carried_over ? badge("yes", "good") : badge("no", "bad")),
    }, "The source has nothing to copy."),
    apply: async (values, _, run) => announce(await run("mirrors/create", request(values)), href("mirror", { name: values.name.trim() })),
  });
}

export function updateMirror(name, mirror, refresh) {
  const [source, progress] = [h("div.stack"), h("div")];
  const onchange = ({ target }) => source.replaceChildren(...(target.checked ? sourceFields(mirror.source) : []));
  dialog({
    title: `Configure ${name}`,
    action: "Save",
    content: [settingsFields(mirror.settings), checkbox("Replace the address and the credentials", { onchange }), source, progress],
    submit: async (values) => {
      const changed = Object.entries(readSettings(values)).filter(([setting, value]) => value !== mirror.settings[setting]);
      announce(await runJob("mirror/update", { name, source: values.address && readSource(values), ...Object.fromEntries(changed) }, progress));
      refresh();
    },
  });
}

export function verifyMirror(name, _, refresh) {
  dialog({
    title: `Verify ${name}`,
    action: "Verify",
    content: [h("p", "This reads all committed records on both sides and compares them. A partition that differs is stopped."), topicsField()],
    submit: ({ topics }) => post("mirror/verify", { name, topics: topics.trim() || null }).then(refresh),
  });
}

export function promoteMirror(name, { is_paused }, refresh) {
  const quiet = field("Seconds without a write on the source", h("input", { name: "quiet", type: "number", min: 0, max: 3600, value: 5, required: true }));
  const warning = notice("records that are not copied yet stay missing, and open transactions are aborted", "bad");
  previewDialog({
    title: `Promote ${name}`,
    action: "Promote",
    isDangerous: true,
    confirmed: "mirror",
    content: [
      h("p", "Stop the producers and consumers of the source first. The preview waits until everything is copied."),
      is_paused && notice("the mirror is paused: resume it first, unless the source is gone"),
      topicsField(), quiet, kindsField(), checkbox("Force: the source is gone", { name: "force" }), warning,
    ],
    adjust: ({ force }) => {
      warning.hidden = !force.checked;
    },
    preview: (values, run) => run("mirror/promote/preview",
      { name, topics: values.topics.trim() || null, force: Boolean(values.force), quiet_seconds: Number(values.quiet), ...readKinds(values) }),
    show: (found) => [
      h("p", `This makes ${plural(found.topics.length, "topic")} writable: `, h("strong.name", some(found.topics, 20)),
        ". A promoted topic can never be mirrored again."),
      remarks(found),
    ],
    apply: ({ confirmation }, { job }) => post("mirror/promote", { name, confirmation, job }).then(refresh),
  });
}

export function deleteMirror(name) {
  dialog({
    title: "Delete mirror",
    action: "Delete",
    isDangerous: true,
    content: h("p", "This deletes ", h("strong.name", name), " and the offsets at which its copies ended. Its promoted topics stay."),
    submit: async () => {
      await post("mirror/delete", { name });
      location.hash = href("mirrors");
    },
  });
}

function topicsField(value) {
  return field("Topics", h("input", { name: "topics", value, placeholder: "All" }), PATTERNS);
}

function kindsField() {
  return field("State to leave behind", h("input", { name: "kinds", placeholder: "None" }), "The kinds that a refusal lists, separated by commas.");
}

function readKinds({ kinds }) {
  return kinds.trim() ? { leave_behind: kinds.split(",").map((kind) => kind.trim()) } : {};
}

function settingsFields({ topics, exclude, throttle, acls, quotas, skip_deleted }) {
  return [
    topicsField(topics),
    h("div.columns",
      field("Leave out", h("input", { name: "exclude", value: exclude, placeholder: "None" })),
      field("Bytes per second and broker", h("input", { name: "throttle", value: throttle !== "0" && throttle, placeholder: "No limit" }),
        "Such as 500kB or 10MB.")),
    h("div.row.gaps", checkbox("Follow ACLs", { name: "acls", checked: acls }), checkbox("Follow quotas", { name: "quotas", checked: quotas })),
    checkbox("Skip records that the source deletes first", { name: "skip_deleted", checked: skip_deleted }),
  ];
}

function readSettings(values) {
  return {
    topics: values.topics.trim() || ".*",
    exclude: values.exclude.trim(),
    throttle: values.throttle.trim() || "0",
    ...Object.fromEntries(["acls", "quotas", "skip_deleted"].map((name) => [name, Boolean(values[name])])),
  };
}

function sourceFields(address) {
  const pem = (name, placeholder) => h("textarea", { name, rows: 2, spellcheck: "false", placeholder });
  const sasl = h("div.columns", { hidden: true },
    field("Mechanism", select({ name: "mechanism" }, ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"])),
    field("User", h("input", { name: "user" })),
    field("Password", h("input", { name: "password", type: "password", autocomplete: "new-password" })));
  const tls = h("div.stack", { hidden: true },
    field("Trusted certificates (PEM)", pem("trusted", "The system's roots")),
    h("div.columns", field("Client certificate (PEM)", pem("certificate", "None")), field("Client key (PEM)", pem("key", "None"))));
  const onchange = ({ target: { value } }) => {
    [sasl.hidden, tls.hidden] = [!value.startsWith("SASL"), !value.endsWith("SSL")];
  };
  return [
    h("div.columns",
      field("Source brokers", h("input", { name: "address", value: address, required: true, placeholder: "host:port" })),
      field("Security protocol", select({ name: "protocol", onchange }, ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]))),
    sasl, tls,
  ];
}

function readSource({ address, protocol, mechanism, user, password, trusted, certificate, key }) {
  return { address, protocol, mechanism, user, password, trusted, certificate, key };
}

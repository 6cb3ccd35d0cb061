// The forms that find, register and delete schemas, and set compatibility levels.

import { get, post } from "./api.js";
import { previewDialog } from "./changes.js";
import { h, render } from "./dom.js";
import { plural, some } from "./format.js";
import { checkbox, dialog, field, href, notice, pairs, select, toast } from "./widgets.js";

export const FORMAT_NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

const LEVELS = [...["BACKWARD", "FORWARD", "FULL"].flatMap((level) => [level, `${level}_TRANSITIVE`]), "NONE"];

export function findSchema() {
  const shown = h("div.outcome");
  dialog({
    title: "Find a schema",
    action: "Find",
    content: [field("Schema id", h("input", { name: "id", type: "number", min: 0, max: 2 ** 31 - 1, required: true })), shown],
    submit: async ({ id }) => {
      render(shown);
      render(shown, h("pre.document.preview", (await get("schema", { id: Number(id) })).text));
      return false;
    },
  });
}

/** The form starts from an existing version, if one is given. Its preview is the compatibility check. */
export function registerSchema({ name, format, text, references = [] }, registered) {
  const request = (values) =>
    ({ ...values, name: name ?? values.name.trim(), references: pairs(values.references), normalize: Boolean(values.normalize) });
  const lines = references.map((used) => `${used.name}=${used.subject}:${used.version}`).join("\n");
  previewDialog({
    title: "Register schema",
    action: "Register",
    content: [
      h("div.columns",
        field("Subject", h("input", { name: "name", value: name, readonly: Boolean(name), required: true, placeholder: "orders-value" })),
        field("Format", select({ name: "format" }, Object.entries(FORMAT_NAMES), format))),
      field("Definition", h("textarea", { name: "text", rows: 12, required: true, spellcheck: "false" }, text)),
      field("References", h("textarea", { name: "references", rows: 2, spellcheck: "false", placeholder: "name=subject:version" }, lines)),
      checkbox("Normalize", { name: "normalize" }),
    ],
    preview: (values) => post("subject/check", request(values)),
    show: ({ problems, is_new_subject, existing_version }) => {
      if (problems.length) return problems.map((problem) => notice(problem, "bad"));
      if (existing_version) return notice(`version ${existing_version} already has this schema`);
      return notice(is_new_subject ? "the schema is valid, and starts a new subject" : "the schema is compatible", "good");
    },
    isReady: ({ problems, existing_version }) => !problems.length && !existing_version,
    apply: async (values) => {
      const candidate = request(values);
      toast(`Registered with the id ${(await post("subject/register", candidate)).id}.`);
      registered(candidate.name);
    },
  });
}

/** Without a name, sets the level of all subjects that have none of their own. */
export function setCompatibility(name, current, refresh) {
  dialog({
    title: name ? `Compatibility of ${name}` : "Default compatibility",
    action: "Save",
    content: field("Level", select({ name: "level" }, LEVELS, current),
      name ? "It applies to new versions." : "It applies to new versions of all subjects without one of their own."),
    submit: ({ level }) => post("compatibility", { name, level }).then(refresh),
  });
}

/** What is already soft-deleted can only be deleted permanently. */
export function deleteSchemas({ name, version, versions: all, deleted }, refresh) {
  const request = (values) => ({ name, version: Number(values.version) || null, permanent: deleted || Boolean(values.permanent) });
  previewDialog({
    title: `Delete from ${name}`,
    action: "Delete",
    isDangerous: true,
    confirmed: "subject",
    content: [
      field("Versions", select({ name: "version" }, [[version, `Version ${version}`], ["", "All"]])),
      checkbox("Permanently", { name: "permanent", checked: deleted, disabled: deleted }),
    ],
    preview: async (values) => ({ ...request(values), ...(await post("subject/delete/preview", request(values))) }),
    show: ({ versions, permanent }) => [
      h("p", `This deletes ${plural(versions.length, "version")}: ${some(versions, 20)}.`),
      permanent ? notice("records that were written with these schemas can no longer be decoded. It cannot be undone", "bad")
        : h("p", "Existing records can still be decoded."),
    ],
    apply: async ({ confirmation }, previewed) => {
      await post("subject/delete", { ...previewed, confirmation });
      toast(`Deleted ${plural(previewed.versions.length, "version")} of ${name}.`);
      if (all.every((number) => previewed.versions.includes(number))) location.hash = href("schemas");
      else refresh();
    },
  });
}

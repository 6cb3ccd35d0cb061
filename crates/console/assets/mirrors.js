// The mirrors of other clusters, and their lag.

import { get, post } from "./api.js";
import { jobCard, offered, verbatim } from "./changes.js";
import { h } from "./dom.js";
import { UNKNOWN, bytes, count, duration, plural, sentence } from "./format.js";
import { createMirror, deleteMirror, promoteMirror, updateMirror, verifyMirror } from "./mirror-forms.js";
import { by, table } from "./tables.js";
import { badge, card, changeButton, heading, href, live, notice, tile, toast, topicLink } from "./widgets.js";

const TONES = { "caught up": "good", promoted: "good", paused: "warn", promoting: "warn", failing: "bad", offline: "bad", stopped: "bad" };

const LAG_COLUMNS = {
  State: ({ lag, state = lag.state }) => badge(state, TONES[state] ?? "accent"),
  "#Records behind": by(({ lag }) => lag.records, count),
  "#Time behind": by(({ lag }) => lag.ms, duration),
  Copied: {
    cell: ({ name, lag }) => (lag.percent == null ? UNKNOWN
      : h("span.row", h("progress", { max: 100, value: lag.percent, "aria-label": `Copied of ${name}` }), `${lag.percent} %`)),
    value: ({ lag }) => lag.percent,
  },
};

const JOB_RESULTS = {
  verification: ({ equal, records }) => h("p", `Equal on both sides: ${plural(equal, "partition")} with ${plural(records, "record")}.`),
  promotion: ({ topics, groups }) => h("p", `Now writable: ${plural(topics, "topic")}, with the last offsets of ${plural(groups, "group")}.`),
};

export function mirrorsPage(view) {
  const list = live(view, 2000, async () => {
    const { mirrors } = await get("mirrors", {}, view.signal);
    const topics = mirrors.flatMap((mirror) => mirror.topics.map((topic) => ({ ...topic, mirror: mirror.name })));
    const notices = (kind, tone) => mirrors.flatMap((mirror) => mirror[kind].map((text) => notice(`mirror ${mirror.name}: ${text}`, tone)));
    return [
      notices("problems", "bad"),
      notices("warnings", "warn"),
      h("div.card", table(mirrors, {
        Mirror: ({ name }) => h("a.name", { href: href("mirror", { name }) }, name),
        Source: ({ source }) => source,
        "#Promoted topics": by(({ promoted }) => promoted, count),
        ...LAG_COLUMNS,
      }, "No other cluster is mirrored.", { id: "mirrors" })),
      topics.length > 0 && card("Read-only topics", table(topics, {
        Topic: ({ name }) => topicLink(name),
        Mirror: ({ mirror }) => mirror,
        "#Partitions": by(({ partitions }) => partitions, count),
        ...LAG_COLUMNS,
      })),
    ];
  });
  const actions = offered(view, "cluster", "", ({ mirrors }) => mirrors && changeButton("Create mirror", createMirror, { class: "primary" }));
  return [heading("Mirrors", { actions }), list];
}

export function mirrorPage(view) {
  const name = view.parameters.name ?? "";
  const actions = offered(view, "cluster", "", ({ mirrors }, mirror) => mirrors && mirror && buttons(name, mirror, content.refresh));
  const content = live(view, 1000, async () => {
    const mirror = await get("mirror", { name }, view.signal);
    const { state, lag } = mirror;
    actions.update(mirror);
    return [
      mirror.problems.map((text) => verbatim(text, "bad")),
      mirror.warnings.map((text) => verbatim(text, "warn")),
      h("div.tiles", tile("State", state, plural(mirror.read_only_topics, "read-only topic"), TONES[state] === "bad" && "bad"),
        !mirror.is_finished && [
          tile("Records behind", count(lag.records)),
          tile("Time behind", duration(lag.ms)),
          tile("Group offsets", duration(mirror.offsets_age_ms), "since they were read"),
        ]),
      mirror.jobs.map((job) => jobCard(`Your last ${job.kind}`, job, JOB_RESULTS[job.kind])),
      card("Settings", table([mirror.settings], {
        Source: () => mirror.source,
        Topics: ({ topics }) => h("code", topics),
        "Left out": ({ exclude }) => (exclude ? h("code", exclude) : "none"),
        Throttle: ({ throttle }) => (Number(throttle) ? `${bytes(throttle)}/s` : "none"),
        "Also follows": ({ acls, quotas }) => [acls && "ACLs", quotas && "quotas"].filter(Boolean).join(", ") || "nothing",
        "Records deleted before copying": ({ skip_deleted }) => (skip_deleted ? "skipped" : "stop the partition"),
      }, null, { id: "settings" })),
      card("Partitions", table(mirror.partitions, {
        Topic: (row) => topicLink(row.name),
        "#Partition": (row) => row.partition,
        "#Copied up to": by((row) => row.end, count),
        ...LAG_COLUMNS,
      }, "The mirror has no topics.")),
    ];
  });
  return [heading(name, { parent: "Mirrors", actions }), content];
}

function buttons(name, mirror, refresh) {
  const offer = (label, act, attributes) => changeButton(label, () => act(name, mirror, refresh), { "data-key": label, ...attributes });
  const now = (path) => () => post(path, { name }).then(refresh, (error) => toast(sentence(error.message)));
  const isRunning = (kind) => mirror.jobs.some((job) => job.kind === kind && !job.result && !job.error);
  const hasCopies = mirror.read_only_topics > 0;
  return [
    !hasCopies && offer("Delete mirror", deleteMirror, { class: "danger" }),
    !mirror.is_finished && !isRunning("promotion") && [
      !mirror.is_paused && offer("Pause", now("mirror/pause")),
      mirror.can_resume && offer("Resume", now("mirror/resume")),
      offer("Configure", updateMirror),
      hasCopies && offer("Verify", verifyMirror, { disabled: isRunning("verification") }),
      mirror.partitions.length > 0 && offer("Promote", promoteMirror, { class: "primary" }),
    ],
  ];
}

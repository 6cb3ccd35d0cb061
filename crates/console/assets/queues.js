// Queues (share groups): their records by state, their members and their settings.

import { get } from "./api.js";
import { jobCard, offered } from "./changes.js";
import { h } from "./dom.js";
import { count, duration, plural } from "./format.js";
import { TOPICS_COLUMN, historyCard, lagCharts, membersCard, resetOffsets, whileEmpty } from "./groups.js";
import { DEAD_LETTER_TOPIC, configureQueue, createQueue, deleteQueue, redrive, redriveTable } from "./queue-forms.js";
import { by, pageQuery, table } from "./tables.js";
import { card, changeButton, heading, href, live, notice, tile, topicLink } from "./widgets.js";

/** The list may have thousands of queues. Each one's page has its notices. */
const MAX_NOTICES = 50;

const oldest = (counts) => (counts?.is_empty ? "none" : duration(counts?.oldest_ms));

const COUNT_COLUMNS = {
  "#Waiting": by(({ counts }) => counts?.waiting, count),
  "#In flight": by(({ counts }) => counts?.in_flight, count),
  "#Delayed": by(({ counts }) => counts?.delayed, count),
  "#Dead, pending": by(({ counts }) => counts?.dead_pending, count),
  "#Dead": by(({ counts }) => counts?.dead, count),
  "#Oldest": { cell: ({ counts }) => oldest(counts), value: ({ counts }) => (counts?.is_empty ? 0 : counts?.oldest_ms) },
};

export function queuesPage(view) {
  const list = live(view, 2000, async () => {
    const found = await get("queues", pageQuery(view), view.signal);
    return [
      h("div.stack", found.warnings.map((warning) => notice(warning)), found.queues.flatMap(notices).filter(Boolean).slice(0, MAX_NOTICES)),
      h("div.card", table(found.queues, {
        Name: ({ name }) => h("a.name", { href: href("queue", { name }) }, name),
        Topics: TOPICS_COLUMN,
        "#Members": by(({ members }) => members, count),
        ...COUNT_COLUMNS,
      }, "There are no queues yet.", { noun: "queues", remote: { page: found.page, reload: list.refresh } })),
    ];
  });
  const actions = offered(view, "cluster", "", ({ queues }) => queues && changeButton("Create queue", createQueue, { class: "primary" }));
  return [heading("Queues", { actions }), list];
}

export function queuePage(view) {
  const name = view.parameters.name ?? "";
  const unfinished = ({ topic, partition, start }) =>
    href("topic", { name: topic, partition: String(partition), from: "offset", at: start });
  let [configs, charts] = [{}, null];
  const actions = offered(view, "group", name, (offers, queue) => queue && [
    offers.delete && changeButton("Delete queue", () => deleteQueue(name), { class: "danger", ...whileEmpty(queue) }),
    offers.reset && queue.topics.length > 0 && changeButton("Reset offsets",
      () => resetOffsets(name, queue.topics, content.refresh, "The queue also forgets its delivery counts."), { ...whileEmpty(queue) }),
    offers.configure && changeButton("Configure", () => configureQueue(name, configs, settings.firstChild.refresh)),
    offers.redrive && (Number(queue.counts?.dead) > 0 || Boolean(configs[DEAD_LETTER_TOPIC])) &&
      changeButton("Redrive", () => redrive(name, configs[DEAD_LETTER_TOPIC], content.refresh), { class: "primary" }),
  ]);
  const loadSettings = async () => {
    configs = await get("queue/configs", { name }, view.signal);
    return settingsCard(configs);
  };
  const content = live(view, 1500, async () => {
    const { counts, problems, stopped, partitions, members, jobs } = await get("queue", { name }, view.signal);
    if (!settings.hasChildNodes()) settings.append(live(view, 5000, loadSettings));
    actions.update({ counts, members, topics: [...new Set(partitions.map((row) => row.topic))] });
    return [
      notices({ name, counts, problems, stopped }),
      h("div.tiles",
        tile("Waiting", count(counts?.waiting), "available to members"),
        tile("In flight", count(counts?.in_flight), `with ${plural(members.length, "member")}`),
        tile("Delayed", count(counts?.delayed), "in their back-off"),
        tile("Dead", count(counts?.dead), counts && `${count(counts.dead_pending)} more pending`, problems.length > 0 && "bad"),
        tile("Oldest", oldest(counts), "unfinished record")),
      jobs.map((job) => jobCard("Your last redrive", job, (result) =>
        redriveTable(result, "Sent", (...parts) => h("div.preview", table(...parts, { id: "redrive" }))))),
      (charts ??= lagCharts(view, name)),
      card("Partitions", table(partitions, {
        Topic: (row) => topicLink(row.topic),
        "#Partition": (row) => row.partition,
        "#Start offset": {
          cell: (row) => row.start && h("a", { href: unfinished(row), title: "Read from here" }, count(row.start)),
          value: (row) => row.start,
        },
        ...COUNT_COLUMNS,
      }, "The queue has not started in any partition.")),
      membersCard("queue", members),
    ];
  });
  // Brokers describe the default configs for any name, so these wait until the queue is known to exist.
  const settings = h("div");
  return [heading(name, { parent: "Queues", actions }), content, settings, historyCard(view, name)];
}

function settingsCard(configs) {
  const [topic, backoff] = [configs[DEAD_LETTER_TOPIC], configs["vltava.share.redelivery.backoff.ms"]];
  const first = Number(backoff) < 1000 ? `${backoff} ms` : duration(backoff);
  return card("Settings", table([configs], {
    "Delivery limit": () => configs["share.delivery.count.limit"],
    Lock: () => duration(configs["share.record.lock.duration.ms"]),
    "Back-off": () => (Number(backoff) > 0 ? `${first}, up to ${duration(configs["vltava.share.redelivery.backoff.max.ms"])}` : "none"),
    Isolation: () => configs["share.isolation.level"],
    "Dead-letter topic": () => (topic ? topicLink(topic) : "none"),
  }, null, { id: "settings" }));
}

function notices({ name, counts, problems, stopped = [] }) {
  const loss = (number, cause) => Number(number) > 0 && notice(`queue ${name} lost ${plural(number, "record")} ${cause}`);
  return [
    ...problems.map((problem) => notice(`dead letters of ${name} are blocked: ${problem}`, "bad")),
    ...stopped.map((problem) => notice(`queue ${name} ${problem}`, "bad")),
    loss(counts?.discarded, "that failed while it had no dead-letter topic"),
    loss(counts?.deleted, "to retention or a purge"),
  ];
}

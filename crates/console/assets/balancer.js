// The balancer: its moves, its view of the brokers, and its plan.

import { get, post } from "./api.js";
import { verbatim } from "./changes.js";
import { h, render } from "./dom.js";
import { bytes, count, duration, plural, sentence, some } from "./format.js";
import { by, table } from "./tables.js";
import { badge, brokerChip, card, changeButton, heading, href, live, notice, tabs, tile, toast, topicLink } from "./widgets.js";

const STATUS_MS = 1000;
/** The controller makes a new plan for each request. */
const PLAN_MS = 10_000;

const MODES = { off: "moves only on request", advise: "plans, and moves only on request", continuous: "moves by itself" };
const TONES = { active: "good", down: "bad", dead: "bad", unreported: "warn", draining: "accent", emptied: "accent", maintenance: "accent" };

const MOVE_COLUMNS = {
  Topic: ({ topic }) => topicLink(topic),
  "#Partition": ({ partition }) => partition,
  Reason: ({ reason }) => badge(reason, reason === "repair" && "warn"),
  From: ({ from }) => chips(from),
  To: ({ to }) => chips(to),
  "#Size": by((move) => move.bytes, bytes),
};

export function balancerPage(view) {
  const actions = h("div.offered");
  const summary = live(view, STATUS_MS, async () => {
    const { status, may_change } = await get("balancer", {}, view.signal);
    render(actions, status && may_change && pauseButton(status, summary.refresh));
    sections.hidden = !status;
    if (!status) return h("p.empty", "This cluster has no balancer. Finalize its upgrade with ", h("code", "vltava features upgrade"), ".");
    render(details, statusDetails(status));
    return [status.is_paused && notice("the balancer is paused: moves in progress go on, and no other starts"), tiles(status)];
  });
  const details = h("div.stack");
  const sections = h("div.stack", { hidden: true }, tabs(view, {}, { Status: () => details, Plan: planTab }));
  return [heading("Balancer", { actions }), summary, sections];
}

function pauseButton({ is_paused }, refresh) {
  const [label, path] = is_paused ? ["Resume", "balancer/resume"] : ["Pause", "balancer/pause"];
  return changeButton(label, () => post(path).then(refresh, (error) => toast(sentence(error.message))), { "data-key": label });
}

function tiles(status) {
  const { mode, running, is_planned, advised_moves, waiting_moves } = status;
  const isAdvising = mode === "advise" && waiting_moves === 0;
  return h("div.tiles",
    tile("Mode", mode, status.is_rebalancing ? "a requested rebalance is running" : MODES[mode]),
    tile("Moving", count(running.length), `${count(status.completed_moves)} completed under this controller`),
    isAdvising ? tile("Advised", count(is_planned ? advised_moves : null), "listed in the plan")
      : tile("Waiting", count(is_planned ? waiting_moves : null), `with ${bytes(status.waiting_bytes)} to copy`),
    tile("Time left", duration(status.remaining_ms), "at the current rate"));
}

function statusDetails({ obstacles, limits, running, brokers }) {
  return [
    obstacleNotices(obstacles),
    card("Moves in progress", table(running, {
      ...MOVE_COLUMNS,
      Copied: { cell: progress, value: (move) => (move.bytes ? move.copied_bytes / move.bytes : null) },
      "Time left": {
        cell: ({ obstacle, remaining_ms }) => (obstacle ? h("span", badge("Stalled", "warn"), " ", obstacle) : duration(remaining_ms)),
        value: ({ obstacle, remaining_ms }) => (obstacle ? `Stalled ${obstacle}` : remaining_ms),
      },
    }, "Nothing is being moved.")),
    limits.map((limit) => h("p.muted", sentence(limit))),
    card("Brokers", table(brokers, {
      Broker: ({ id, rack }) => h("span.row", h("a", { href: href("broker", { id: String(id) }) }, brokerChip(id)), rack && badge(rack)),
      Condition: ({ condition, dead_in_ms }) =>
        h("span.row", badge(condition, TONES[condition]), dead_in_ms != null && h("span.muted", `dead in ${duration(dead_in_ms)}`)),
      "#Replicas": by(({ replicas }) => replicas, count),
      "#Stored": by((broker) => broker.bytes, bytes),
      "#Fullest disk": by((broker) => broker.disk_percent, (percent) => (percent == null ? null : `${percent} %`)),
    }, null, { id: "brokers" })),
  ];
}

function planTab(view) {
  return live(view, PLAN_MS, async () => {
    const plan = await get("balancer/plan", {}, view.signal);
    return [
      obstacleNotices(plan.obstacles),
      card("What continuous mode would move next", table(plan.moves, MOVE_COLUMNS, "No move is planned.")),
      plan.total > 0 && h("p.muted", `${plural(plan.total, "move")}, with ${bytes(plan.bytes)} to copy.`,
        plan.moves.length < plan.total && ` The first ${count(plan.moves.length)} are shown.`,
        plan.is_partial && " More follow when these are complete."),
    ];
  });
}

function obstacleNotices(obstacles) {
  return obstacles.map(({ reason, text, partitions, partition_count, is_lasting }) => {
    const scope = partitions.length > 0 && ` Affects ${plural(partition_count, "partition")}: ${some(partitions, 3, partition_count)}.`;
    return verbatim([badge(reason), ` ${text}.`, scope], is_lasting ? "warn" : "accent");
  });
}

function progress({ topic, partition, bytes: total, copied_bytes }) {
  if (total === 0) return null;
  const percent = Math.floor((100 * copied_bytes) / total);
  return h("span.row", h("progress", { max: 100, value: percent, "aria-label": `Copied of ${topic}-${partition}` }), `${percent} %`);
}

function chips(ids) {
  return h("span.row", ids.map((id) => brokerChip(id)));
}

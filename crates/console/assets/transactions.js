// Open transactions.

import { get, post } from "./api.js";
import { h } from "./dom.js";
import { duration, some } from "./format.js";
import { by, table } from "./tables.js";
import { badge, brokerChip, changeButton, dialog, heading, live, notice } from "./widgets.js";

const partitions = ({ topics }) => topics.flatMap(([topic, indexes]) => indexes.map((index) => `${topic}-${index}`));

export function transactionsPage(view) {
  const abort = (name) => dialog({
    title: "Abort transaction",
    action: "Abort",
    isDangerous: true,
    content: h("p", "This fences the producer of ", h("strong.name", name),
      " and aborts the transaction that it has open now. The producer must be restarted."),
    submit: () => post("transactions/abort", { name }).then(list.refresh),
  });
  const list = live(view, 2000, async () => {
    const { transactions, warnings } = await get("transactions", {}, view.signal);
    return [warnings.map((warning) => notice(warning)), h("div.card", table(transactions, {
      "Transactional id": ({ id }) => h("span.name", id),
      State: ({ state }) => badge(state, "accent"),
      Partitions: { cell: (row) => some(partitions(row)), value: (row) => partitions(row).join(", ") },
      Coordinator: (row) => brokerChip(row.coordinator),
      "#Producer id": (row) => row.producer_id,
      "#Epoch": (row) => row.producer_epoch,
      "#Open for": by((row) => row.open_ms, duration),
      "#Timeout": by((row) => row.timeout_ms, duration),
      "#": ({ id, state }) => h("span.row.actions",
        state === "Ongoing" && changeButton("Abort", () => abort(id), { class: "danger", "aria-label": `Abort ${id}` })),
    }, "No transaction is open."))];
  });
  return [heading("Open transactions"), list];
}

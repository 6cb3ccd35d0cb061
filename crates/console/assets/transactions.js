// Open transactions.

import { get, post } from "./api.js";
import { h } from "./dom.js";
import { duration, some } from "./format.js";
import { badge, brokerChip, changeButton, dialog, heading, live, notice, pagedTable } from "./widgets.js";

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
    return [warnings.map((warning) => notice(warning)), h("div.card", pagedTable(view, list.refresh, transactions, {
      "Transactional id": ({ id }) => h("span.name", id),
      State: ({ state }) => badge(state, "accent"),
      Partitions: ({ topics }) => some(topics.flatMap(([topic, indexes]) => indexes.map((index) => `${topic}-${index}`))),
      Coordinator: (row) => brokerChip(row.coordinator),
      "#Producer id": (row) => row.producer_id,
      "#Epoch": (row) => row.producer_epoch,
      "#Open for": (row) => duration(row.open_ms),
      "#Timeout": (row) => duration(row.timeout_ms),
      "#": ({ id, state }) => h("span.row.actions",
        state === "Ongoing" && changeButton("Abort", () => abort(id), { class: "danger", "aria-label": `Abort ${id}` })),
    }, "No transaction is open."))];
  });
  return [heading("Open transactions"), list];
}

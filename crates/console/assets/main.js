// The shell: session, navigation, theme and routing.

import { get, pause, post, setToken } from "./api.js";
import { balancerPage } from "./balancer.js";
import { brokerPage, brokersPage } from "./brokers.js";
import { clientsPage } from "./clients.js";
import { connectPage } from "./connect.js";
import { connectorPage } from "./connector.js";
import { Consoles } from "./consoles.js";
import { h, render } from "./dom.js";
import { eventsPage } from "./events.js";
import { Findings, findingsPage, healthBadge } from "./findings.js";
import { sentence } from "./format.js";
import { groupPage, groupsPage } from "./groups.js";
import { loginPage, standalone } from "./login.js";
import { mirrorPage, mirrorsPage } from "./mirrors.js";
import { Monitor } from "./monitor.js";
import { overviewPage } from "./overview.js";
import { queuePage, queuesPage } from "./queues.js";
import { schemasPage, subjectPage } from "./schemas.js";
import { securityPage } from "./security.js";
import { setTableView } from "./tables.js";
import { topicPage } from "./topic.js";
import { topicsPage } from "./topics.js";
import { transactionsPage } from "./transactions.js";
import { badge, button, failure, heading, href, setReadOnly, toast } from "./widgets.js";

const THEME = "vltava-theme";
const RETRY_MS = 2000;
const QUORUM_LOST = "The metadata quorum is lost: a majority of its voters is down, or this broker cannot reach them. " +
  "What this page shows is stale, and brokers and leaders on it may be down. Start the stopped voters, or repair the network.";

/** By path: the navigation entry and the page. */
const ROUTES = new Map([
  ["", ["Overview", overviewPage]],
  ["findings", ["Findings", findingsPage]],
  ["events", ["Events", eventsPage]],
  ["brokers", ["Brokers", brokersPage]],
  ["broker", ["Brokers", brokerPage]],
  ["balancer", ["Balancer", balancerPage]],
  ["topics", ["Topics", topicsPage]],
  ["topic", ["Topics", topicPage]],
  ["schemas", ["Schemas", schemasPage]],
  ["subject", ["Schemas", subjectPage]],
  ["groups", ["Groups", groupsPage]],
  ["group", ["Groups", groupPage]],
  ["queues", ["Queues", queuesPage]],
  ["queue", ["Queues", queuePage]],
  ["transactions", ["Transactions", transactionsPage]],
  ["clients", ["Clients", clientsPage]],
  ["security", ["Security", securityPage]],
  ["connect", ["Connect", connectPage]],
  ["connector", ["Connect", connectorPage]],
  ["mirrors", ["Mirrors", mirrorsPage]],
  ["mirror", ["Mirrors", mirrorPage]],
]);
const NOT_FOUND = [null, () => [heading("Not found"), h("p.empty", "The console has no such page.")]];

const app = document.getElementById("app");
const theme = document.documentElement.dataset;

theme.theme = localStorage.getItem(THEME) ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light");
addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search && !event.target.closest("input, textarea, select, dialog")) {
    event.preventDefault();
    search.focus();
  }
});
start();

async function start() {
  for (;;) {
    try {
      const session = await get("session");
      if (!session.mechanisms) return shell(session);
      await new Promise((loggedIn) => loginPage(app, session.mechanisms, loggedIn));
    } catch (error) {
      render(app, standalone("The console is not available", failure(error)));
      await pause(RETRY_MS);
    }
  }
}

function shell(session) {
  const [navigation, health, banner] = [h("nav", { "aria-label": "Main" }), h("div.badges"), h("div")];
  const main = h("main.stack", { tabindex: -1 });
  const [monitor, findings] = [new Monitor(), new Findings()];
  const consoles = new Consoles(monitor);
  let page = new AbortController();
  setReadOnly(session.read_only);

  const logOut = () => post("logout").then(() => {
    setToken(null);
    location.reload();
  }, (error) => toast(sentence(error.message)));
  const footer = h("footer",
    session.user && h("div.user", h("span.name", { title: "Logged in" }, session.user), button("Log out", logOut)),
    h("div.user", h("span.muted.version", `Version ${session.version}`), button("Theme", switchTheme)));
  const brand = h("a.brand", { href: href("") }, h("img", { src: "assets/icon.svg", alt: "" }), "Vltava");
  app.replaceChildren(
    button("Skip to content", () => main.focus(), { class: "skip" }),
    h("div.shell", h("aside", brand, health, navigation, footer), h("div.content", banner, main)));

  const showHealth = () => render(health, healthBadge(findings), session.read_only && badge("Read-only"));
  findings.addEventListener("change", showHealth);
  monitor.addEventListener("event", () => findings.refresh());
  monitor.addEventListener("change", () => {
    const noContact = monitor.error && `${sentence(monitor.error.message)} This page shows old data and keeps trying.`;
    const message = [monitor.isQuorumLost && QUORUM_LOST, noContact].filter(Boolean).join(" ");
    main.classList.toggle("stale", monitor.isQuorumLost);
    render(banner, message && h("p.notice.bad.banner", { role: "alert" }, message, monitor.error?.status === 0 && consoles.offer()));
  });

  const route = () => {
    page.abort();
    page = new AbortController();
    document.querySelector("dialog")?.close();
    const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
    const [section, open] = ROUTES.get(path) ?? NOT_FOUND;
    const entries = [...ROUTES].filter(([, [name]], index, all) => name !== all[index - 1]?.[1][0]);
    render(navigation, entries.map(([target, [name]]) =>
      h("a", { href: href(target), "aria-current": name === section && "page" }, name)));
    const parameters = Object.fromEntries(new URLSearchParams(query));
    monitor.setDetailed(open === overviewPage);
    const view = { path, parameters, signal: page.signal, monitor, findings };
    setTableView(view);
    main.replaceChildren(h("div.stack", open(view)));
  };
  addEventListener("hashchange", () => {
    route();
    if (document.activeElement === document.body) main.focus({ preventScroll: true });
  });
  // Reloading drops everything that the session had loaded.
  addEventListener("session-ended", async () => {
    await post("logout").catch(() => {});
    if (session.user) location.reload();
  }, { once: true });
  route();
  showHealth();
  monitor.run();
  findings.run();
}

function switchTheme() {
  theme.theme = theme.theme === "dark" ? "light" : "dark";
  localStorage.setItem(THEME, theme.theme);
  dispatchEvent(new Event("theme"));
}

// The frame of the console: the login, the navigation, and the polling that all pages share.

import { call, logIn, logOut, state } from "./api.js";
import { backupsPage } from "./backups.js";
import { metricsPage } from "./charts.js";
import { button, fill, h, tooltip } from "./dom.js";
import { heatMapPage } from "./heat_map.js";
import { insightsPage } from "./insights.js";
import { jobsPage } from "./jobs.js";
import { overviewPage } from "./overview.js";
import { poll, staleness } from "./polling.js";
import { regionsPage } from "./regions.js";
import { replicationPage } from "./replication.js";
import { sessionsPage } from "./sessions.js";
import { statementsPage } from "./statements.js";
import { demoButton, storesPage } from "./stores.js";
import { tablesPage } from "./tables.js";
import { usagePage } from "./usage.js";

/** Each page is a function of an AbortSignal and of the URL's argument. It returns its elements, and polls until the signal aborts. */
const PAGES = {
  overview: ["Overview", overviewPage],
  insights: ["Insights", insightsPage],
  tables: ["Tables", tablesPage],
  regions: ["Regions", regionsPage],
  heat: ["Heat map", heatMapPage],
  metrics: ["Metrics", metricsPage],
  statements: ["Statements", statementsPage],
  sessions: ["Sessions", sessionsPage],
  usage: ["Usage", usagePage],
  jobs: ["Jobs", jobsPage],
  replication: ["Replication", replicationPage],
  backups: ["Backups", backupsPage],
  stores: ["Stores", storesPage],
};
const DEMO_POLL_MS = 1000;
const SESSION_POLL_MS = 5000;
/** The snapshot is asked for at least this often, which shows that the node still answers. */
const CLUSTER_POLL_MS_MAX = 2000;
const CLUSTER_PATIENCE_MS = 3500;
/** How much older than its interval a snapshot may be. */
const SNAPSHOT_GRACE_MS = 3000;

const root = document.getElementById("root");
const logo = () => h(".logo", h("img", { src: "/assets/icon.svg", alt: "" }), "FlareDB");
/** Aborts when the login form or the frame is replaced. */
let screen = new AbortController();
/** Whether the console logs in as postgres by itself, as it does in the demo until the user logs out. */
let automaticLogin = false;

function replaceScreen(...elements) {
  screen.abort();
  screen = new AbortController();
  document.querySelector("dialog")?.close();
  root.replaceChildren(...elements);
  return screen.signal;
}

/** Reads who is logged in. In the demo it logs in again, because a login ends with the node that holds it. */
async function loadSession() {
  state.session = await call("session").catch(async (error) => {
    if (error.status !== 401 || !automaticLogin) throw error;
    await logIn("postgres", "", "postgres");
    return call("session");
  });
}

function showLogin(message) {
  const input = (name, properties) => h("input", { name, ...properties });
  const user = input("user", { required: true, autocomplete: "username" });
  const password = input("password", { type: "password", autocomplete: "current-password" });
  const database = input("database", { required: true, value: "postgres" });
  const [error, stopped] = [h("p.error", { role: "alert" }, message), h(".actions")];
  async function onsubmit(event) {
    event.preventDefault();
    error.textContent = "";
    try {
      await logIn(user.value, password.value, database.value);
      await loadSession();
      showFrame();
    } catch (refusal) {
      error.textContent = refusal.message;
    }
  }
  const fields = [h("label", "Role", user), h("label", "Password", password), h("label", "Database", database)];
  const hint = h("p.muted", "Log in with a SQL role that has pg_monitor.");
  const signal = replaceScreen(
    h("form.login.card", { onsubmit }, logo(), hint, fields, h("button.primary", "Log in"), error, stopped),
  );
  user.focus();
  pollDemo(signal, () => fill(stopped, state.demo.filter((node) => !node.running).map(demoButton)));
}

function pollDemo(signal, onchange) {
  if (!state.demo) return;
  poll(
    signal,
    () => DEMO_POLL_MS,
    async () => {
      state.demo = await call("demo");
      onchange();
    },
  );
}

function pollCluster(signal) {
  let refreshMs = 1000;
  poll(
    signal,
    () => Math.min(refreshMs, CLUSTER_POLL_MS_MAX),
    async (tellAge) => {
      const { snapshot, events, error, refresh_ms, age_ms } = await call(`cluster?known=${state.snapshot?.at_ms ?? 0}`);
      refreshMs = refresh_ms;
      tellAge(age_ms ?? -Infinity);
      if (snapshot) {
        snapshot.regions = snapshot.regions.map(([id, label, leader, voters, learners, bytes, reads, writes]) => {
          return { id, label: snapshot.labels[label], leader, voters, learners, bytes, reads, writes };
        });
        Object.assign(state, { snapshot, events });
        dispatchEvent(new Event("snapshot"));
      }
      if (error) throw new Error(error);
      if (age_ms > refresh_ms + SNAPSHOT_GRACE_MS) throw new Error("a new PD has not heard of all regions yet");
    },
    CLUSTER_PATIENCE_MS,
  );
}

/** Greys the page out while it is stale, and says why in `banner`. */
function watchStaleness(signal, banner, content) {
  function show() {
    const stale = staleness();
    content.classList.toggle("stale", stale !== null);
    fill(banner, stale && [`Not up to date: ${stale.reasons}.`, stale.age && ` What you see is ${stale.age} old.`]);
  }
  addEventListener("staleness", show, { signal });
}

/** Returns to the login form when the login has ended. */
function watchLogin(signal) {
  const checkSession = poll(signal, () => SESSION_POLL_MS, loadSession);
  const react = ({ detail: step }) => (step === loadSession ? showLogin("Your login has ended.") : checkSession());
  addEventListener("unauthorized", react, { signal });
}

function showFrame() {
  const links = Object.entries(PAGES).map(([name, [title]]) => h("a", { href: `#${name}` }, title));
  const [banner, content] = [h(".banner", { role: "alert" }), h(".content")];
  async function leave() {
    automaticLogin = false;
    await logOut();
    showLogin();
  }
  const { user, version } = state.session;
  const account = h(".account", h("span.muted", `v${version}`), h("span.user", user), button("Log out", leave));
  const signal = replaceScreen(h("header.top", logo(), h("nav", links), account), h("main", banner, content));
  let page = new AbortController();
  function route() {
    const [wanted, argument] = location.hash.slice(1).split("/");
    const name = Object.hasOwn(PAGES, wanted) ? wanted : "overview";
    page.abort();
    page = new AbortController();
    tooltip();
    document.querySelector("dialog")?.close();
    for (const link of links) link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
    document.title = `${PAGES[name][0]} · FlareDB`;
    content.replaceChildren(...PAGES[name][1](page.signal, argument));
  }
  signal.addEventListener("abort", () => page.abort());
  addEventListener("hashchange", route, { signal });
  watchStaleness(signal, banner, content);
  watchLogin(signal);
  pollCluster(signal);
  pollDemo(signal, () => dispatchEvent(new Event("demo")));
  route();
}

state.demo = await call("demo").catch(() => null);
automaticLogin = state.demo !== null;
await loadSession().then(showFrame, (error) => showLogin(error.status === 401 ? "" : error.message));

// The entry point: switches between the tabs, refreshes the open one, and draws those that are only tables.

import { ask } from "./api.js";
import { drawCharts, loadHistory } from "./charts.js";
import { $, el, table, warn } from "./dom.js";
import { drawEvents, loadEvents } from "./events.js";
import { bytes, moment, number, rate, serverNow, span, time } from "./format.js";
import { drawOverview, mark } from "./overview.js";
import { addressOf, linkTo, pathOf } from "./paths.js";
import { explainSessions } from "./session.js";
import { go, path, refreshLock } from "./tree.js";
import { drawSlow } from "./waits.js";

const NOT_SHOWN = "Paths are shown to users with all permissions on /. Sign in on the Tree tab.";
const OPERATIONS = {
  1: "create",
  2: "delete",
  5: "setData",
  7: "setACL",
  14: "multi",
  15: "create2",
  16: "reconfig",
  19: "createContainer",
  20: "deleteContainer",
  21: "createTTL",
  "-10": "createSession",
  "-11": "closeSession",
  "-1": "error",
};
let from = 0;
let order = "requests";

// A text on a bar that shows the value's share of the largest.
function share(text, value, most) {
  const cell = el("span", { className: "share", textContent: text });
  cell.style.setProperty("--part", `${(100 * value) / (most || 1)}%`);
  return cell;
}

// Refreshes the open tab.
const pages = {
  events: drawEvents,
  slow: drawSlow,
  tree: refreshLock,
  async sessions() {
    const s = await ask("sessions", { offset: from, order });
    warn("sessions", s.error ? [s.error] : s.warnings);
    const all = s.sessions || [];
    const perSecond = (session) => session.requests_per_hour / 3600;
    const most = Math.max(...all.map(perSecond));
    const hasUsers = all.some((session) => session.users?.length);
    $("sessions-note").textContent = s.error ? "" : `${number(s.connected)} connected`;
    const by = (name, text) =>
      el("button", {
        className: "order",
        textContent: text,
        ariaPressed: order === name,
        onclick: () => {
          order = name;
          from = 0;
          tick();
        },
      });
    table(
      $("sessions").querySelector("table"),
      [
        "client",
        ...(hasUsers ? ["user"] : []),
        by("requests", "requests/s"),
        by("watches", "watches"),
        by("ephemerals", "ephemerals"),
        by("age", "connected for"),
        "server",
        "queued",
        "max latency",
        "timeout",
        "TLS",
        "session",
      ],
      all.map((x) => [
        x.address,
        ...(hasUsers ? [(x.users || []).join(", ")] : []),
        share(number(perSecond(x)), perSecond(x), most),
        number(x.watches),
        number(x.ephemerals),
        span(serverNow() - x.since_unix_ms),
        x.server ?? "",
        x.queued,
        `${x.latency_max_ms} ms`,
        span(x.timeout_ms),
        x.secure ? "yes" : "no",
        x.id,
      ]),
    );
    $("sessions-back").hidden = from === 0;
    $("sessions-next").hidden = !s.has_more;
  },
  async hot() {
    const total = (x) => x.reads_per_s + x.writes_per_s;
    const h = await ask("hot");
    const paths = h.paths || [];
    const most = paths.length ? total(paths[0]) : 0;
    $("hot-note").textContent = !h.shows_paths
      ? NOT_SHOWN
      : paths.length
        ? "Averages of the last minute, estimated from samples. /* stands for many children of one znode."
        : "No requests in the last minute.";
    table(
      $("hot").querySelector("table"),
      ["path", "requests/s", "reads/s", "writes/s"],
      paths.map((x) => [
        linkTo(x.path.replace(/\/\*$/, "") || "/", x.path),
        share(rate(total(x)), total(x), most),
        rate(x.reads_per_s),
        rate(x.writes_per_s),
      ]),
    );
    const long = h.long || [];
    $("long").hidden = !long.length;
    table(
      $("long").querySelector("table"),
      ["path", "large part", "size"],
      long.map((x) => [linkTo(x.path, x.path), x.children ? "children" : "data", bytes(x.bytes)]),
    );
  },
  async transactions() {
    const t = await ask("transactions");
    $("txn-note").textContent = t.shows_paths ? "" : NOT_SHOWN;
    table(
      $("transactions").querySelector("table"),
      ["operation", "path", "time", "size", "session", "zxid"],
      t.transactions.map((x) => [
        OPERATIONS[x.op] || x.op,
        x.path ? linkTo(x.path, x.path) : "",
        time(x.time),
        bytes(x.bytes),
        x.session,
        x.zxid,
      ]),
    );
  },
};
$("sessions-back").onclick = () => {
  from = Math.max(0, from - 100);
  tick();
};
$("sessions-next").onclick = () => {
  from += 100;
  tick();
};

const tabs = {
  overview: "Overview",
  events: "Events",
  sessions: "Sessions",
  tree: "Tree",
  hot: "Hot paths",
  slow: "Slow",
  transactions: "Transactions",
};
let view = "overview";
for (const id in tabs) {
  const open = () => {
    location.hash = id === "tree" ? addressOf(path) : id;
  };
  document
    .querySelector("nav")
    .append(el("button", { textContent: tabs[id], id: `tab-${id}`, role: "tab", onclick: open }));
}

// The address says what is shown: #sessions, or #/a/path of the tree.
function show() {
  const hash = location.hash.slice(1);
  view = hash.startsWith("/") ? "tree" : hash in tabs ? hash : "overview";
  for (const id in tabs) {
    $(id).hidden = id !== view;
    $(`tab-${id}`).setAttribute("aria-selected", id === view);
  }
  if (view === "sessions") explainSessions();
  if (view === "tree") go(pathOf(hash));
  else tick();
}

window.onhashchange = show;

let ticking = false;
let staleSince = null;
async function tick() {
  if (ticking) return;
  ticking = true;
  try {
    drawOverview(await ask("overview"));
    await Promise.all([loadHistory(), loadEvents()]);
    if (pages[view]) await pages[view]();
    $("error").textContent = "";
    staleSince = null;
  } catch (e) {
    staleSince ??= serverNow();
    $("error").textContent =
      `This server has not responded since ${moment(staleSince)} (${e.message}). The page shows the last known state.`;
    mark("bad");
  }
  document.body.classList.toggle("stale", staleSince !== null);
  drawCharts();
  ticking = false;
}

show();
// A refresh in the middle of a click would replace the element under the pointer.
setInterval(() => document.documentElement.matches(":active") || tick(), 2000);

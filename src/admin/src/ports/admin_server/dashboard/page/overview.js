// The header, the alarms, and the cards of the members.

import { $, el, note, pill, tones } from "./dom.js";
import { ago, bytes, count, micro, moment, number, setServerTime, span, time } from "./format.js";

// The first line of `ferrokeeper ensemble`.
function verdict({ health, summary }) {
  $("verdict").className = `banner ${{ healthy: "good", unavailable: "bad" }[health] || "warn"}`;
  $("verdict").replaceChildren(el("b", { textContent: health.toUpperCase() }), summary);
}

const alarmTone = (severity) => (severity === "critical" ? "bad" : "warn");

function alarm({ name, severity, since, text }) {
  return el(
    "p",
    { className: `alarm ${alarmTone(severity)}` },
    el("b", { textContent: name }),
    `${severity} since ${moment(since)}: ${text}`,
  );
}

const alarmTag = ({ name, severity }) => el("span", { className: `tag ${alarmTone(severity)}`, textContent: name });

function dashboardLink(m) {
  if (m.self) return note("this server");
  if (m.dashboard) return el("a", { href: m.dashboard, textContent: "open dashboard" });
  return m.dashboard === null ? note("dashboard is local only") : "";
}

// A member's tree can keep up with the leader while its disk does not.
function lag({ behind, disk_lag_us }) {
  const ofTree = behind === null ? "in another epoch" : behind && count(behind, "transaction");
  const ofDisk = disk_lag_us && `${micro(disk_lag_us)} on disk`;
  return [ofTree, ofDisk].filter(Boolean).join(", ") || "none";
}

function member(m) {
  const rows = [];
  const since = m.down_since ?? m.down_noticed;
  // If no member reports the absence, only the first failed query dates the outage.
  if (since) rows.push(["since", m.down_since ? `${moment(since)}, ${ago(since)}` : `${moment(since)} or earlier`]);
  if (m.why) rows.push(["why", m.why]);
  if (m.zxid) rows.push(["lag", lag(m)]);
  const latency = [
    ["write", m.write_us],
    ["fsync", m.fsync_us],
  ]
    .filter(([, us]) => us)
    .map(([name, us]) => `${name} ${micro(us)}`);
  if (m.zxid) rows.push(["latency", latency.join(", ") || "no recent writes"]);
  if (m.disk_total) {
    const used = m.disk_total - m.disk_free;
    const tone = m.alarms.some((a) => a.name === "disk_low") ? "bad" : "good";
    const bar = el("span", { className: `bar ${tone}` });
    bar.style.setProperty("--part", `${(100 * used) / m.disk_total}%`);
    rows.push(["disk", el("span", {}, `${bytes(m.disk_free)} free of ${bytes(m.disk_total)}`, bar)]);
  }
  if (m.restart) rows.push(["restart", m.restart]);
  if (m.alarms?.length) rows.push(["alarms", el("span", {}, ...m.alarms.map(alarmTag))]);
  return el(
    "div",
    { className: `card member ${m.slow || m.lagging ? "warn" : tones[m.state] || ""}`, id: `member-${m.id}` },
    el(
      "h2",
      {},
      `Server ${m.id}`,
      pill(m.state),
      m.drained ? pill("drained") : "",
      m.slow ? pill("slow") : "",
      m.voter || m.state === "observer" ? "" : note("observer"),
      dashboardLink(m),
    ),
    el(
      "dl",
      {},
      ...rows.flatMap(([name, value]) => [el("dt", { textContent: name }), el("dd", { className: name }, value)]),
    ),
    el("div", { className: "row" }, note(m.host), m.version ? note(m.version) : "", m.zxid ? note(m.zxid, "zxid") : ""),
  );
}

function facts(o) {
  return [
    ["version", o.implementation],
    ["ZooKeeper version", o.version.split("-")[0]],
    ["up for", span(o.uptime_ms)],
    ["free disk space", o.disk_total ? bytes(o.disk_free) : "unknown"],
    ["znodes", number(o.nodes)],
    ["paths and data", bytes(o.data_bytes)],
    ["ephemerals", number(o.ephemerals)],
    ["sessions", number(o.sessions)],
    ["connections", number(o.connections)],
    ["watches", number(o.watches)],
    ["watched paths", number(o.watched_paths)],
    ["slow fsyncs", o.slow_syncs],
    ["znodes near the size limit", o.long_nodes],
    ["failed auth", o.auth_failed],
    ["digest mismatches", o.digest_mismatches],
    [
      "last checkpoint",
      o.checkpoint_zxid ? `${o.checkpoint_zxid}, ${time(o.checkpoint_unix_s * 1000)}` : "none since start",
    ],
  ];
}

// The browser tab's icon shows the health.
export function mark(tone) {
  const colour = getComputedStyle(document.body).getPropertyValue(`--${tone}`);
  const circle = `<circle cx="4" cy="4" r="4" fill="${colour}"/>`;
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8">${circle}</svg>`;
  $("icon").href = `data:image/svg+xml,${encodeURIComponent(icon)}`;
}

export function drawOverview(o) {
  setServerTime(o.unix_ms);
  const self = o.members?.find((m) => m.self);
  const isWhole = !o.verdict || o.verdict.health === "healthy";
  const isWell = o.serving && o.state !== "read-only" && isWhole && !o.alarms.length;
  mark(isWell ? "good" : o.serving && o.alarms.every((a) => a.severity !== "critical") ? "warn" : "bad");
  $("alarms").replaceChildren(...o.alarms.map(alarm));
  $("state").textContent = o.state;
  $("state").className = `pill ${o.serving ? tones[o.state] : "bad"}`;
  for (const name of document.querySelectorAll(".whose")) name.textContent = self ? `server ${self.id}` : "this server";
  $("server").textContent = self ? `server ${self.id}` : "";
  $("zxid").textContent = `zxid ${o.zxid}`;
  document.title = `${self ? `Server ${self.id} · ` : ""}Ferrokeeper`;
  $("ensemble").hidden = !o.members;
  if (o.members) {
    verdict(o.verdict);
    $("members").replaceChildren(...o.members.map(member));
  }
  $("facts").replaceChildren(
    ...facts(o).map(([name, value]) =>
      el("div", {}, el("b", { textContent: value }), el("span", { className: "dim", textContent: name })),
    ),
  );
}

"use strict";
const $ = id => document.getElementById(id);

// Children may be texts; nothing is ever taken for HTML.
function el(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

const number = n => n >= 1e7 ? Math.round(n / 1e5) / 10 + " M" : (n < 10 ? Math.round(n * 10) / 10 : Math.round(n)).toLocaleString("en");
const count = (n, unit) => `${number(n)} ${unit}${n === 1 ? "" : "s"}`;
const rate = n => n > 0 && n < .1 ? "< 0.1" : number(n);
const time = ms => new Date(ms).toLocaleTimeString("en-GB");
const day = ms => new Date(ms).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
const moment = ms => (day(ms) === day(serverNow()) ? "" : day(ms) + " ") + time(ms);
const ago = ms => span(Math.max(serverNow() - ms, 0)) + " ago";
const micro = us => us < 1e3 ? Math.round(us) + " µs" : us < 1e6 ? +(us / 1e3).toPrecision(3) + " ms" : +(us / 1e6).toPrecision(3) + " s";
function bytes(n) {
  for (const unit of ["B", "KiB", "MiB", "GiB", "TiB"]) {
    if (n < 1024 || unit === "TiB") return (unit === "B" ? n : n.toFixed(1)) + " " + unit;
    n /= 1024;
  }
}
function span(ms) {
  const s = Math.floor(ms / 1000);
  return s > 172800 ? Math.floor(s / 86400) + " days" : s > 7200 ? Math.floor(s / 3600) + " h" : s > 120 ? Math.floor(s / 60) + " min" : s + " s";
}

// All times come from the server's clock, which may differ from the browser's.
let clockOffset = 0;
const serverNow = () => Date.now() + clockOffset;

// At most `most` round local times in a period.
function ticks(from, to, most) {
  const least = (to - from) / most / 1000, DAY = 86400;
  const step = 1000 * ([10, 20, 30, 60, 120, 180, 300, 600, 1800, 3600, 7200, 10800, 21600, 43200].find(s => s >= least) || Math.ceil(least / DAY) * DAY);
  const zone = new Date(to).getTimezoneOffset() * 60e3, all = [];
  for (let ms = Math.ceil((from - zone) / step) * step + zone; ms <= to; ms += step) all.push(ms);
  return all;
}
function placed(element, ms, from, to) {
  element.style.left = 100 * (ms - from) / (to - from) + "%";
  return element;
}
function timeAxis(from, to, most) {
  const all = ticks(from, to, most), hasSeconds = all.some(ms => ms % 60e3);
  const label = ms => hasSeconds ? time(ms) : time(ms) === "00:00:00" ? day(ms) : time(ms).slice(0, 5);
  // A label at the very edge would stick out of the card.
  const inner = all.filter(ms => Math.min(ms - from, to - ms) > (to - from) * (most > 4 ? .02 : .05));
  return el("div", { className: "axis dim" }, ...inner.map(ms => placed(el("span", { textContent: label(ms) }), ms, from, to)));
}

const note = (text, name) => el("span", { className: "dim " + (name || ""), textContent: text });
const tones = { holds: "good", leader: "leader", follower: "good", observer: "observer", drained: "warn", slow: "warn", standalone: "good", down: "bad", looking: "warn", joining: "warn", "read-only": "warn", "not serving": "warn" };
const pill = state => el("span", { className: "pill " + (tones[state] || ""), textContent: state });

function table(where, heads, rows) {
  const cell = value => el("td", { className: (value.textContent || String(value)).length > 40 ? "long" : "" }, value);
  where.replaceChildren(
    el("thead", {}, el("tr", {}, ...heads.map(head => el("th", {}, head)))),
    el("tbody", {}, ...rows.map(row => el("tr", {}, ...row.map(cell)))));
}

// Names the members that a view of the whole ensemble lacks.
function warn(card, warnings = []) {
  $(card).querySelector(".warnings").replaceChildren(...warnings.map(text => el("p", { className: "alarm warn", textContent: text })));
}
const refusal = error => error.includes("all permissions") ? "Shown to users with all permissions on /. Sign in on the Tree tab." : error;

// The user and password that requests carry; `null` is anonymous.
let credential = null;

async function ask(what, args) {
  const base = location.pathname.startsWith("/dashboard") ? "/" : "";
  const headers = credential ? { Authorization: "digest " + credential } : {};
  const url = base + "dashboard/api/" + what + "?" + new URLSearchParams(args || {});
  const answer = await fetch(url, { headers, cache: "no-store", signal: AbortSignal.timeout(what === "overview" ? 10e3 : 120e3) });
  const json = await answer.json();
  if (!answer.ok) throw new Error(json.error || answer.status);
  return json;
}

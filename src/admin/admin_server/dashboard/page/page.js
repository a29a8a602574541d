"use strict";
const $ = id => document.getElementById(id);

// Children may be texts; nothing is ever taken for HTML.
function el(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

const number = n => n >= 1e7 ? Math.round(n / 1e5) / 10 + " M" : (n < 10 ? Math.round(n * 10) / 10 : Math.round(n)).toLocaleString("en");
const time = ms => new Date(ms).toLocaleTimeString();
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

const tones = { leader: "good", follower: "good", observer: "good", standalone: "good", down: "bad", looking: "warn", joining: "warn", "read-only": "warn", "not serving": "warn" };
const pill = state => el("span", { className: "pill " + (tones[state] || ""), textContent: state });

function table(where, heads, rows) {
  const cell = value => el("td", { className: (value.textContent || String(value)).length > 40 ? "long" : "" }, value);
  where.replaceChildren(
    el("thead", {}, el("tr", {}, ...heads.map(head => el("th", {}, head)))),
    el("tbody", {}, ...rows.map(row => el("tr", {}, ...row.map(cell)))));
}

// Whom the server takes this page for; `null` is anybody.
let credential = null;

// With a body something is changed.
async function ask(what, args, body) {
  const base = location.pathname.startsWith("/dashboard") ? "/" : "";
  const headers = credential ? { Authorization: "digest " + credential } : {};
  if (body !== undefined) headers["X-Ferrokeeper-Edit"] = "1";
  const url = base + "dashboard/api/" + what + "?" + new URLSearchParams(args || {});
  const answer = await fetch(url, { headers, cache: "no-store", method: body === undefined ? "GET" : "POST", body });
  const json = await answer.json();
  if (!answer.ok) throw new Error(json.error || answer.status);
  return json;
}

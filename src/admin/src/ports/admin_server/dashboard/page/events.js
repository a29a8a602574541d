// The lists of events, and their time line.

import { ask } from "./api.js";
import { placed, timeAxis } from "./axis.js";
import { $, el, note, warn } from "./dom.js";
import { ago, moment, serverNow } from "./format.js";

// The events of all members, the oldest first.
export let events = [];

// The lane of the time line, and the colour, for each kind of event.
const eventKinds = {
  start: ["Members", ""],
  join: ["Members", "good"],
  departure: ["Members", "bad"],
  pause: ["Members", "warn"],
  disk_stall: ["Members", "warn"],
  election: ["Elections", "leader"],
  no_leader: ["Members", "warn"],
  reconfiguration: ["Changes", "change"],
  maintenance: ["Changes", "change"],
  critical: ["Alarms", "bad"],
  warning: ["Alarms", "warn"],
  resolved: ["Alarms", "good"],
};

export async function loadEvents() {
  const answer = await ask("events");
  events = answer.events ?? events;
  warn("events", answer.error ? [answer.error] : answer.warnings);
  $("recent-events").replaceChildren(...latestEvents().reverse().map(eventRow));
}

// Three events, which include the last election: the joins that follow an election would displace it at once.
function latestEvents() {
  const latest = events.slice(-3);
  const election = events.findLast((event) => event.kind === "election");
  return !election || latest.includes(election) ? latest : [election, ...latest.slice(1)];
}

function eventRow({ unix_ms, kind, text }) {
  return el(
    "li",
    { className: `${eventKinds[kind][1]} event-${kind}` },
    el("time", { textContent: moment(unix_ms) }),
    el("span", { className: "text", textContent: text }),
    note(ago(unix_ms)),
  );
}

export function drawEvents() {
  const to = serverNow();
  const length = Math.max(to - (events[0]?.unix_ms ?? to), 60e3) * 1.02;
  const from = to - length;
  const dot = (event) =>
    placed(
      el("span", { className: `dot ${eventKinds[event.kind][1]}`, title: `${moment(event.unix_ms)} ${event.text}` }),
      event.unix_ms,
      from,
      to,
    );
  const lane = (name) => [
    note(name),
    el("div", { className: "lane" }, ...events.filter((event) => eventKinds[event.kind][0] === name).map(dot)),
  ];
  $("timeline").replaceChildren(
    ...["Elections", "Members", "Changes", "Alarms"].flatMap(lane),
    el("span"),
    timeAxis(from, to, innerWidth < 600 ? 3 : 8),
  );
  $("all-events").replaceChildren(...events.map(eventRow).reverse());
}

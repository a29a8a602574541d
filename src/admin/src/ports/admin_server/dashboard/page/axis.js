// The time axis of the charts and of the events.

import { el } from "./dom.js";
import { day, time } from "./format.js";

const STEPS_S = [10, 20, 30, 60, 120, 180, 300, 600, 1800, 3600, 7200, 10800, 21600, 43200];
const DAY_S = 86400;

// At most `most` round local times in a period.
export function ticks(from, to, most) {
  const least = (to - from) / most / 1000;
  const step = 1000 * (STEPS_S.find((s) => s >= least) || Math.ceil(least / DAY_S) * DAY_S);
  const zone = new Date(to).getTimezoneOffset() * 60e3;
  const all = [];
  for (let ms = Math.ceil((from - zone) / step) * step + zone; ms <= to; ms += step) all.push(ms);
  return all;
}

export function placed(element, ms, from, to) {
  element.style.left = `${(100 * (ms - from)) / (to - from)}%`;
  return element;
}

export function timeAxis(from, to, most) {
  const all = ticks(from, to, most);
  const hasSeconds = all.some((ms) => ms % 60e3);
  const label = (ms) => (hasSeconds ? time(ms) : time(ms) === "00:00:00" ? day(ms) : time(ms).slice(0, 5));
  // A label at the very edge would stick out of the card.
  const inner = all.filter((ms) => Math.min(ms - from, to - ms) > (to - from) * (most > 4 ? 0.02 : 0.05));
  return el(
    "div",
    { className: "axis dim" },
    ...inner.map((ms) => placed(el("span", { textContent: label(ms) }), ms, from, to)),
  );
}

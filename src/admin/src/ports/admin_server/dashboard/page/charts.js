// The charts of this server's load.

import { ask } from "./api.js";
import { ticks, timeAxis } from "./axis.js";
import { $, el } from "./dom.js";
import { events } from "./events.js";
import { micro, number, serverNow, time } from "./format.js";

// The server's samples of the last ten minutes. Samples from before a restart stay, so that the outage shows as a gap.
let samples = [];
let taken = 0;
let every = 3000;
let samplesMax = 200;

export async function loadHistory() {
  const h = await ask("history", { after: taken });
  // A restarted server counts from the beginning.
  if (h.taken < taken) {
    taken = 0;
    return loadHistory();
  }
  for (const values of h.samples) samples.push(Object.fromEntries(h.columns.map((column, i) => [column, values[i]])));
  [taken, every, samplesMax] = [h.taken, h.every_ms, h.samples_max];
  samples = samples.filter((sample) => sample.unix_ms > serverNow() - every * samplesMax);
}

// A latency sample without a maximum means that no request was measured, not that requests took no time.
const latency = (id, title) => ({
  id,
  title,
  text: micro,
  lines: [
    [`${id}_p99`, "p99"],
    [`${id}_p50`, "median"],
  ],
  most: `${id}_max`,
});
const charts = [
  { id: "requests", title: "Requests per second", text: number, lines: [["requests_per_s", ""]] },
  latency("read", "Read latency"),
  { id: "connections", title: "Connections", text: number, lines: [["connections", ""]] },
  { id: "txns", title: "Transactions per second", text: number, lines: [["txns_per_s", ""]] },
  latency("write", "Write latency"),
  latency("sync", "Log fsync"),
];
const WIDTH = 600;
const HEIGHT = 100;
// The time under the pointer, the same in all charts.
let pointed = null;

// At least a minute. The charts end at the last sample, unless samples have stopped coming.
function chartPeriod() {
  const now = serverNow();
  const last = samples.at(-1)?.unix_ms ?? now;
  const to = isGap(last, now - every) ? now : last;
  return [Math.max(Math.min(samples[0]?.unix_ms ?? to, to - 60e3), to - every * samplesMax), to];
}

const isGap = (earlier, later) => later - earlier > 2.5 * every;

// The runs of consecutive samples that have data.
function runs(hasData) {
  const all = [];
  samples.forEach((sample, i) => {
    const before = samples[i - 1];
    if (!hasData(sample)) return;
    if (!before || !hasData(before) || isGap(before.unix_ms, sample.unix_ms)) all.push([]);
    all.at(-1).push(sample);
  });
  return all;
}

for (const { id, title } of charts) {
  const plot = el("div", { className: "plot", id: `chart-${id}` });
  plot.onpointermove = (event) => {
    const box = plot.getBoundingClientRect();
    const [from, to] = chartPeriod();
    pointed = from + ((to - from) * (event.clientX - box.left)) / box.width;
    drawCharts();
  };
  plot.onpointerleave = () => {
    pointed = null;
    drawCharts();
  };
  $("charts").append(
    el(
      "div",
      { className: "card" },
      el("h2", { textContent: title }),
      el("div", { className: "now", id: `now-${id}`, textContent: "–" }),
      plot,
    ),
  );
}

function shape(name, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const key in attributes) element.setAttribute(key, attributes[key]);
  return element;
}

// A round number that is not less.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].find((times) => times * power >= value) * power;
}

export function drawCharts() {
  const [from, to] = chartPeriod();
  const x = (ms) => (((ms - from) * WIDTH) / (to - from)).toFixed(1);
  const distance = (sample) => Math.abs(sample.unix_ms - (pointed ?? to));
  const shown = samples.filter((sample) => distance(sample) <= every).sort((a, b) => distance(a) - distance(b))[0];
  const vertical = (ms, name) => shape("line", { x1: x(ms), x2: x(ms), y1: 0, y2: HEIGHT, class: name });
  const elections = events.filter((event) => event.kind === "election" && event.unix_ms >= from);
  for (const { id, text, lines, most } of charts) {
    const hasData = (sample) => !most || sample[most] > 0;
    const known = samples.filter(hasData);
    const top = roundUp(Math.max(most ? 10 : 0, ...known.map((sample) => sample[lines[0][0]])));
    // Latencies get a logarithmic scale, so that usual values stay visible beside a spike.
    const medians = most ? known.map((sample) => Math.max(sample[lines[1][0]], 1)) : [];
    const bottom = medians.length ? 10 ** Math.floor(Math.log10(Math.min(...medians, top / 10))) : 0;
    const height = (value) =>
      !bottom ? value / top : Math.log(Math.max(value, bottom) / bottom) / Math.log(top / bottom);
    const svg = shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" });
    svg.append(...ticks(from, to, 4).map((ms) => vertical(ms, "grid")));
    for (const run of runs(hasData)) {
      lines.forEach(([column], at) => {
        const points = run.map(
          (sample) => `${x(sample.unix_ms)},${(HEIGHT - 1 - height(sample[column]) * (HEIGHT - 4)).toFixed(1)}`,
        );
        if (!most)
          svg.append(
            shape("polygon", {
              points: `${x(run[0].unix_ms)},${HEIGHT} ${points.join(" ")} ${x(run.at(-1).unix_ms)},${HEIGHT}`,
              class: "area",
            }),
          );
        // A single sample is drawn as a dot.
        svg.append(
          shape("polyline", {
            points: run.length > 1 ? points.join(" ") : `${points[0]} ${points[0]}`,
            class: `line series-${at}`,
          }),
        );
      });
    }
    svg.append(...elections.map((event) => vertical(event.unix_ms, "election")));
    if (pointed) svg.append(vertical(pointed, "pointer"));
    const isKnown = shown && hasData(shown);
    // The maximum is that of the whole chart, or of the sample under the pointer.
    const covered = pointed ? known.filter((sample) => sample === shown) : known;
    $(`chart-${id}`).replaceChildren(
      el(
        "div",
        { className: "top dim" },
        el("span", {
          textContent: !known.length
            ? "no data"
            : most
              ? `${text(bottom)} to ${text(top)}, log scale`
              : `0 to ${text(top)}`,
        }),
        most && covered.length ? `max ${text(Math.max(...covered.map((sample) => sample[most])))}` : "",
      ),
      svg,
      timeAxis(from, to, 4),
    );
    $(`now-${id}`).replaceChildren(
      ...lines.map(([column, name], at) =>
        el(
          "span",
          { className: `series-${at}` },
          isKnown ? text(shown[column]) : "–",
          name && " ",
          name && el("span", { className: "legend", textContent: name }),
        ),
      ),
    );
  }
  $("charts-note").textContent = pointed
    ? `at ${time(pointed)}`
    : `the last ${Math.round((to - from) / 60e3)} min${elections.length ? "; dashed lines are elections" : ""}`;
}

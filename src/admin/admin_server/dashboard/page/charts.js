// What the server kept of the last minutes, and what came since.
const samples = [];
let taken = 0, every = 3000, samplesMax = 200;

async function recall() {
  const h = await ask("history", { after: taken });
  // A server that started again counts from the beginning.
  if (h.taken < taken) { samples.length = taken = 0; return recall(); }
  for (const values of h.samples) samples.push(Object.fromEntries(h.columns.map((column, i) => [column, values[i]])));
  [taken, every, samplesMax] = [h.taken, h.every_ms, h.samples_max];
  samples.splice(0, samples.length - samplesMax);
  if (h.samples.length) draw();
}

const latency = (id, title) => ({ id, title, text: micro, lines: [[id + "_p99", "p99"], [id + "_p50", "median"]], most: id + "_max" });
const charts = [
  { id: "requests", title: "Requests per second", text: number, lines: [["requests_per_s", ""]] },
  latency("read", "Read latency"),
  { id: "connections", title: "Connections", text: number, lines: [["connections", ""]] },
  { id: "txns", title: "Transactions per second", text: number, lines: [["txns_per_s", ""]] },
  latency("write", "Write latency"),
  latency("sync", "Log sync"),
];
const WIDTH = 600, HEIGHT = 100;
// A server that has just started has a minute to itself.
const room = () => Math.max(samples.length, 20);
// The sample that somebody points at, the same in all charts.
let pointed = null;

for (const { id, title } of charts) {
  const plot = el("div", { className: "plot", id: "chart-" + id });
  plot.onpointermove = event => {
    const box = plot.getBoundingClientRect(), back = (1 - (event.clientX - box.left) / box.width) * (room() - 1);
    pointed = samples[Math.max(0, samples.length - 1 - Math.round(back))] || null;
    draw();
  };
  plot.onpointerleave = () => { pointed = null; draw(); };
  $("charts").append(el("div", { className: "card" }, el("h2", { textContent: title }), el("div", { className: "now", id: "now-" + id, textContent: "–" }), plot));
}

function shape(name, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const key in attributes) element.setAttribute(key, attributes[key]);
  return element;
}

// A round number that is not less.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].find(times => times * power >= value) * power;
}

function draw() {
  const shown = pointed || samples[samples.length - 1];
  if (!shown) return;
  const x = i => (room() - samples.length + i) * WIDTH / (room() - 1);
  for (const { id, text, lines, most } of charts) {
    const top = roundUp(Math.max(...samples.map(sample => sample[lines[0][0]])));
    // Of latencies one wants to see the usual ones beside one that is a thousand times as long.
    const usual = most && samples.map(sample => sample[lines.at(-1)[0]]).filter(Boolean);
    const bottom = most && usual.length ? 10 ** Math.floor(Math.log10(Math.min(...usual, top / 10))) : 0;
    const height = value => !bottom ? value / top : Math.log(Math.max(value, bottom) / bottom) / Math.log(top / bottom);
    const svg = shape("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" });
    lines.forEach(([column], at) => {
      const points = samples.map((sample, i) => x(i).toFixed(1) + "," + (HEIGHT - height(sample[column]) * (HEIGHT - 4)).toFixed(1)).join(" ");
      svg.append(
        shape("polygon", { points: `${x(0)},${HEIGHT} ${points} ${WIDTH},${HEIGHT}`, class: "area line-" + at }),
        shape("polyline", { points, class: "line line-" + at }));
    });
    if (pointed) svg.append(shape("line", { x1: x(samples.indexOf(pointed)), x2: x(samples.indexOf(pointed)), y1: 0, y2: HEIGHT, class: "pointer" }));
    // Without a longest one nothing was measured.
    const isKnown = !most || shown[most] > 0;
    const longest = most && isKnown ? "longest " + text(shown[most]) : "";
    $("chart-" + id).replaceChildren(el("div", { className: "top dim" }, el("span", { textContent: text(top) }), longest), svg, el("div", { className: "dim", textContent: text(bottom) }));
    const values = lines.map(([column, name], at) => el("span", { className: "value-" + at }, isKnown ? text(shown[column]) : "–", " ", el("span", { className: "dim", textContent: name })));
    $("now-" + id).replaceChildren(...values);
  }
  $("charts-note").textContent = pointed ? "at " + time(pointed.unix_ms) : `the last ${span(samples.length * every)}`;
}

// Formats numbers, sizes and times.

// All times come from the server's clock, which may differ from the browser's.
let clockOffset = 0;
export const serverNow = () => Date.now() + clockOffset;

export function setServerTime(ms) {
  clockOffset = ms - Date.now();
}

export const number = (n) =>
  n >= 1e7 ? `${Math.round(n / 1e5) / 10} M` : (n < 10 ? Math.round(n * 10) / 10 : Math.round(n)).toLocaleString("en");
export const count = (n, unit) => `${number(n)} ${unit}${n === 1 ? "" : "s"}`;
export const rate = (n) => (n > 0 && n < 0.1 ? "< 0.1" : number(n));
export const time = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const day = (ms) => new Date(ms).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
export const moment = (ms) => (day(ms) === day(serverNow()) ? "" : `${day(ms)} `) + time(ms);
export const ago = (ms) => `${span(Math.max(serverNow() - ms, 0))} ago`;

export function micro(us) {
  if (us < 1e3) return `${Math.round(us)} µs`;
  return us < 1e6 ? `${+(us / 1e3).toPrecision(3)} ms` : `${+(us / 1e6).toPrecision(3)} s`;
}

export function bytes(n) {
  for (const unit of ["B", "KiB", "MiB", "GiB", "TiB"]) {
    if (n < 1024 || unit === "TiB") return `${unit === "B" ? n : n.toFixed(1)} ${unit}`;
    n /= 1024;
  }
}

export function span(ms) {
  const s = Math.floor(ms / 1000);
  if (s > 172800) return `${Math.floor(s / 86400)} days`;
  if (s > 7200) return `${Math.floor(s / 3600)} h`;
  return s > 120 ? `${Math.floor(s / 60)} min` : `${s} s`;
}

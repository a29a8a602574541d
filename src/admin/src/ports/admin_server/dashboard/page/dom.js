// Builds the elements that all tabs use.

export const $ = (id) => document.getElementById(id);

// Children may be texts; nothing is ever taken for HTML.
export function el(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

export const note = (text, name) => el("span", { className: `dim ${name || ""}`, textContent: text });
export const tones = {
  holds: "good",
  leader: "leader",
  follower: "good",
  observer: "observer",
  drained: "warn",
  slow: "warn",
  standalone: "good",
  down: "bad",
  looking: "warn",
  joining: "warn",
  "read-only": "warn",
  "not serving": "warn",
};
export const pill = (state) => el("span", { className: `pill ${tones[state] || ""}`, textContent: state });

export function table(where, heads, rows) {
  const cell = (value) =>
    el("td", { className: (value.textContent || String(value)).length > 40 ? "long" : "" }, value);
  where.replaceChildren(
    el("thead", {}, el("tr", {}, ...heads.map((head) => el("th", {}, head)))),
    el("tbody", {}, ...rows.map((row) => el("tr", {}, ...row.map(cell)))),
  );
}

// Names the members that a view of the whole ensemble lacks.
export function warn(card, warnings = []) {
  $(card)
    .querySelector(".warnings")
    .replaceChildren(...warnings.map((text) => el("p", { className: "alarm warn", textContent: text })));
}

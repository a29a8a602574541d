// The Tree tab: a znode, its children, and the form to sign in.

import { ask, credential, setCredential } from "./api.js";
import { formatData } from "./data.js";
import { $, el, note } from "./dom.js";
import { bytes, count, number } from "./format.js";
import { addressOf, join, linkTo, parentOf } from "./paths.js";
import { drawLock } from "./waits.js";

// The path that is shown.
export let path = "/";
const isShown = (other) => other === path;
// The name after which the children are not loaded yet.
let next = null;
// The size of the subtree at `path`.
let subtree = null;

export async function go(to) {
  const isNew = path !== to;
  path = to;
  $("path").value = to;
  if (isNew) $("needle").value = "";
  if (isNew) $("lock").hidden = true;
  const parts = to.split("/").filter(Boolean);
  $("crumbs").replaceChildren(
    linkTo("/", "/"),
    ...parts.map((part, i) => linkTo(`/${parts.slice(0, i + 1).join("/")}`, part)),
  );
  try {
    const n = await ask("node", { path: to });
    // Another one was asked for meanwhile.
    if (path !== to) return;
    const nothing = n.error ? `There is no ${to}.` : n.denied ? "No permission to read this znode." : "";
    $("node").replaceChildren(...(nothing ? [el("p", { className: "dim", textContent: nothing })] : node(n)));
    subtree = n.subtree;
    await Promise.all([list(null), drawLock(to, isShown)]);
    $("error").textContent = "";
  } catch (e) {
    showError(e);
  }
}

// Refreshes only a lock's queue, because a search for the locks below a parent is more work.
export async function refreshLock() {
  if (!$("lock").hidden && $("locks-below").hidden) await drawLock(path, isShown);
}

function showError(error) {
  $("error").textContent = error.message;
}

// The children behind the name `after`.
async function list(after) {
  const of = path;
  const find = $("needle").value;
  const order = $("order").value;
  const bySize = order !== "name";
  next = null;
  const more = await ask("children", { path: of, after: after || "", find, limit: bySize ? 2000 : 200 });
  if (path !== of || $("needle").value !== find || $("order").value !== order) return;
  if (!after) {
    $("kids").replaceChildren();
    $("kids").scrollTop = 0;
  }
  $("tree").classList.toggle("leaf", !more.count);
  $("kids-note").textContent = !more.count
    ? ""
    : find
      ? `${number(more.found)} of ${number(more.count)}`
      : number(more.count);
  const kids = more.children || [];
  const measure = bySize ? order : "nodes";
  const size = (kid) => kid.subtree?.[measure] ?? 0;
  if (bySize) kids.sort((a, b) => size(b) - size(a));
  $("kids-cut").textContent =
    bySize && more.next
      ? `Only the first ${number(kids.length)} names are sorted. To rank all children, run ferrokeeper tree du.`
      : "";
  $("kids").append(
    ...kids.map((kid) => {
      const row = el(
        "a",
        { className: "kid", href: addressOf(join(of, kid.name)) },
        el("span", { textContent: kid.name }),
        note(aboutKid(kid)),
      );
      row.style.setProperty("--part", `${(100 * size(kid)) / (subtree?.[measure] || 1)}%`);
      return row;
    }),
  );
  next = bySize ? null : more.next;
  fill();
}

const aboutSubtree = ({ nodes, bytes: size }) => `${count(nodes, "znode")}, ${bytes(size)}`;

function aboutKid(kid) {
  if (kid.bytes === undefined) return "no permission";
  return kid.children ? aboutSubtree(kid.subtree) : (kid.ephemeral ? "ephemeral, " : "") + bytes(kid.bytes);
}

// More come as one scrolls to the end.
function fill() {
  const box = $("kids");
  if (next && box.scrollTop + 2 * box.clientHeight > box.scrollHeight) list(next).catch(showError);
}

function node(n) {
  const s = n.stat;
  const when = (ms) => new Date(ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });
  const owner = s.ephemeralOwner !== "0x0";
  const rows = [
    s.numChildren && ["subtree", `${aboutSubtree(n.subtree)} of data`],
    s.mtime && ["changed", `${when(s.mtime)}, version ${s.version}`],
    s.ctime && ["created", when(s.ctime)],
    owner && ["owner", `session ${s.ephemeralOwner}`],
    ["ACL", n.acl.join("  ")],
    ["zxids", `${s.mzxid} changed, ${s.czxid} created, ${s.pzxid} children`],
    ["versions", `children ${s.cversion}, ACL ${s.aversion}`],
  ].filter(Boolean);
  const [kind, data] = formatData(n);
  const part = s.dataLength > 65536 ? ", the first 64 KiB" : "";
  return [
    el("p", { className: "dim", id: "kind", textContent: `${kind}, ${bytes(s.dataLength)}${part}` }),
    el("pre", { textContent: data, className: kind, hidden: !data }),
    el(
      "dl",
      {},
      ...rows.flatMap(([name, value]) => [el("dt", { textContent: name }), el("dd", { textContent: value })]),
    ),
  ];
}

$("kids").onscroll = fill;
$("needle").oninput = $("order").onchange = () => list(null).catch(showError);
$("find").onsubmit = (event) => event.preventDefault();
$("to").onsubmit = (event) => {
  event.preventDefault();
  location.hash = addressOf(`/${$("path").value.split("/").filter(Boolean).join("/")}`);
};
$("up").onclick = () => {
  location.hash = addressOf(parentOf(path));
};
$("who").onsubmit = (event) => {
  event.preventDefault();
  setCredential($("auth").value || null);
  $("who-note").textContent = credential ? `reading as ${credential.split(":")[0]}` : "reading anonymously";
  go(path);
};

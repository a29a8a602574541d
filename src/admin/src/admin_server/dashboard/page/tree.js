// The path that is shown, and the children of it that are loaded.
let path = "/", next = null;
// The size of the subtree at `path`.
let subtree = null;

const parentOf = path => path.slice(0, path.lastIndexOf("/")) || "/";
const join = (parent, name) => (parent === "/" ? "" : parent) + "/" + name;
// Addresses can be shared, and the browser's Back goes back.
const addressOf = path => "#" + path.split("/").map(encodeURIComponent).join("/");
const pathOf = address => "/" + address.split("/").filter(Boolean).map(decodeURIComponent).join("/");
const linkTo = (path, text) => el("a", { href: addressOf(path), textContent: text });

async function go(to) {
  const isNew = path !== to;
  path = to;
  $("path").value = to;
  if (isNew) $("needle").value = "";
  if (isNew) $("lock").hidden = true;
  const parts = to.split("/").filter(Boolean);
  $("crumbs").replaceChildren(linkTo("/", "/"), ...parts.map((part, i) => linkTo("/" + parts.slice(0, i + 1).join("/"), part)));
  try {
    const n = await ask("node", { path: to });
    // Another one was asked for meanwhile.
    if (path !== to) return;
    const nothing = n.error ? `There is no ${to}.` : n.denied ? "No permission to read this znode." : "";
    $("node").replaceChildren(...nothing ? [el("p", { className: "dim", textContent: nothing })] : node(n));
    subtree = n.subtree;
    await Promise.all([list(null), drawLock(to)]);
    $("error").textContent = "";
  } catch (e) {
    $("error").textContent = e.message;
  }
}

// The children behind the name `after`.
async function list(after) {
  const of = path, find = $("needle").value, order = $("order").value, bySize = order !== "name";
  next = null;
  const more = await ask("children", { path: of, after: after || "", find, limit: bySize ? 2000 : 200 });
  if (path !== of || $("needle").value !== find || $("order").value !== order) return;
  if (!after) { $("kids").replaceChildren(); $("kids").scrollTop = 0; }
  $("tree").classList.toggle("leaf", !more.count);
  $("kids-note").textContent = !more.count ? "" : find ? `${number(more.found)} of ${number(more.count)}` : number(more.count);
  const kids = more.children || [], measure = bySize ? order : "nodes", size = kid => kid.subtree?.[measure] ?? 0;
  if (bySize) kids.sort((a, b) => size(b) - size(a));
  $("kids-cut").textContent = bySize && more.next ? `Only the first ${number(kids.length)} names are sorted. To rank all children, run ferrokeeper tree du.` : "";
  $("kids").append(...kids.map(kid => {
    const row = el("a", { className: "kid", href: addressOf(join(of, kid.name)) }, el("span", { textContent: kid.name }), note(aboutKid(kid)));
    row.style.setProperty("--part", 100 * size(kid) / (subtree?.[measure] || 1) + "%");
    return row;
  }));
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
  if (next && box.scrollTop + 2 * box.clientHeight > box.scrollHeight) list(next).catch(e => $("error").textContent = e.message);
}

function node(n) {
  const s = n.stat, when = ms => new Date(ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" }), owner = s.ephemeralOwner !== "0x0";
  const rows = [
    s.numChildren && ["subtree", aboutSubtree(n.subtree) + " of data"],
    s.mtime && ["changed", `${when(s.mtime)}, version ${s.version}`],
    s.ctime && ["created", when(s.ctime)],
    owner && ["owner", "session " + s.ephemeralOwner],
    ["ACL", n.acl.join("  ")],
    ["zxids", `${s.mzxid} changed, ${s.czxid} created, ${s.pzxid} children`],
    ["versions", `children ${s.cversion}, ACL ${s.aversion}`],
  ].filter(Boolean);
  const [kind, data] = shown(n), part = s.dataLength > 65536 ? ", the first 64 KiB" : "";
  return [
    el("p", { className: "dim", id: "kind", textContent: `${kind}, ${bytes(s.dataLength)}${part}` }),
    el("pre", { textContent: data, className: kind, hidden: !data }),
    el("dl", {}, ...rows.flatMap(([name, value]) => [el("dt", { textContent: name }), el("dd", { textContent: value })])),
  ];
}

// What data is, and how it is best read.
function shown(n) {
  if (n.base64 !== undefined) return ["binary", hexDump(atob(n.base64))];
  if (!n.data) return [n.data === null ? "no data" : "empty", ""];
  try {
    if (/^\s*[[{]/.test(n.data) && JSON.parse(n.data)) return ["JSON", indented(n.data)];
  } catch {}
  return ["text", n.data];
}
function hexDump(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const line = data.slice(at, at + 16), codes = Array.from(line, byte => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    lines.push(at.toString(16).padStart(4, "0") + "  " + codes.join(" ").padEnd(47) + "  " + line.replace(/[^ -~]/g, "·"));
  }
  return lines.join("\n");
}
// Deeper levels are not indented further: their blanks grow with the square of the depth.
const DEPTH_MAX = 20;
// By its text: numbers keep all of their digits.
function indented(json) {
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, DEPTH_MAX));
  return json.replace(/("(?:\\.|[^"\\])*")|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token, text) => {
    if (text) return text;
    if (/^\s/.test(token)) return "";
    if (token.length > 1) return token[0] + token.at(-1);
    if ("{[".includes(token)) { depth++; return token + line(); }
    if ("}]".includes(token)) { depth--; return line() + token; }
    return token === "," ? token + line() : ": ";
  });
}

$("kids").onscroll = fill;
$("needle").oninput = $("order").onchange = () => list(null).catch(e => $("error").textContent = e.message);
$("find").onsubmit = event => event.preventDefault();
$("to").onsubmit = event => {
  event.preventDefault();
  location.hash = addressOf("/" + $("path").value.split("/").filter(Boolean).join("/"));
};
$("up").onclick = () => location.hash = addressOf(parentOf(path));
$("who").onsubmit = event => {
  event.preventDefault();
  credential = $("auth").value || null;
  $("who-note").textContent = credential ? "reading as " + credential.split(":")[0] : "reading anonymously";
  go(path);
};

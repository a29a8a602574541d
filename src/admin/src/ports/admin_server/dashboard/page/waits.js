// What clients wait for: slow requests, and locks.

import { ask, credential, errorText } from "./api.js";
import { $, el, note, pill, table, warn } from "./dom.js";
import { bytes, micro, moment, span } from "./format.js";
import { linkTo } from "./paths.js";

export async function drawSlow() {
  const { requests = [], summary, warnings, error, denied } = await ask("slow");
  $("slow-note").textContent = summary || errorText({ error, denied });
  warn("slow", warnings);
  requests.sort((a, b) => b.unix_ms - a.unix_ms);
  table(
    $("slow").querySelector("table"),
    ["time", "server", "waited", "for", "request", "path", "size", "client", "user", "session"],
    requests.map((x) => [
      moment(x.unix_ms),
      x.server ?? "",
      micro(1000 * x.waited_ms),
      x.cause,
      x.operation,
      x.path ? linkTo(x.path, x.path) : "",
      bytes(x.bytes),
      x.address,
      x.users.join(", "),
      x.session,
    ]),
  );
}

// The holders, waiters and watchers of the znode that the tree shows, and the locks below that znode. `isShown` says
// whether the tree still shows the znode when the response arrives.
export async function drawLock(of, isShown) {
  const user = credential;
  const { participants = [], locks_below: below = [], summary, warnings } = await ask("lock", { path: of });
  if (!isShown(of) || credential !== user) return;
  $("lock").hidden = !participants.length && !below.length;
  $("lock-note").textContent = summary || "";
  warn("lock", warnings);
  const heads = ["data", "queued", "client", "user", "server", "session"];
  const cells = ({ data, age_ms, client, session }) => [
    data ?? "",
    age_ms === null ? "" : span(age_ms),
    client?.address ?? (session ? (warnings.length ? "unknown" : "disconnected") : ""),
    client?.users.join(", ") ?? "",
    client?.server ?? "",
    session ?? "",
  ];
  const state = (x) => el("span", {}, pill(x.state), x.mode === "exclusive" ? "" : note(` ${x.mode}`));
  $("participants").hidden = !participants.length;
  table(
    $("participants"),
    ["state", ...heads, "znode"],
    participants.map((x) => [state(x), ...cells(x), x.znode]),
  );
  $("locks-below").hidden = !below.length;
  table(
    $("locks-below"),
    ["lock", "waiting", ...heads],
    below.map((x) => [linkTo(x.path, x.path), x.waiting, ...cells(x.holder)]),
  );
}

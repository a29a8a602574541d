// What clients wait for: slow requests, and locks.

async function drawSlow() {
  const { requests = [], summary } = await ask("slow");
  $("slow-note").textContent = summary || "Slow requests are shown to users with all permissions on /. Sign in on the Tree tab.";
  requests.sort((a, b) => b.unix_ms - a.unix_ms);
  table($("slow").querySelector("table"), ["time", "waited", "for", "request", "path", "size", "client", "user", "session"],
    requests.map(x => [moment(x.unix_ms), micro(1000 * x.waited_ms), x.cause, x.operation,
      x.path ? linkTo(x.path, x.path) : "", bytes(x.bytes), x.address, x.users.join(", "), x.session]));
}

// The contenders and watchers of the znode that the tree shows.
async function drawLock(of) {
  const lock = await ask("lock", { path: of });
  if (path !== of) return;
  $("lock").hidden = !lock.contenders?.length && !lock.watcher_count;
  if ($("lock").hidden) return;
  const client = session => [lock.clients[session]?.address || (session ? "not connected here" : ""), lock.clients[session]?.users.join(", ") || "", session || ""];
  $("lock-note").textContent = `${lock.summary}, ${number(lock.watcher_count)} watching at this server. For the clients of all members, run ferrokeeper lock.`;
  table($("lock").querySelector("table"), ["state", "age", "client", "user", "session", "znode"],
    [...lock.contenders, ...lock.watchers].map(x => [`${x.state} (${x.mode})`, x.age_ms === null ? "" : span(x.age_ms), ...client(x.session), x.znode]));
}

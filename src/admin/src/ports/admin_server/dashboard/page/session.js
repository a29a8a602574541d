// Why sessions ended. A search reads files, so it runs on demand and not with every refresh.

import { ask, errorText } from "./api.js";
import { $, el, note, warn } from "./dom.js";
import { count, moment } from "./format.js";

export async function explainSessions() {
  const who = $("why-who").value.trim();
  try {
    const { sessions, warnings, error, denied } = await ask("session", { who });
    if (who !== $("why-who").value.trim()) return;
    warn("why-card", warnings);
    $("why-list").replaceChildren(
      ...(error
        ? [note(errorText({ error, denied }))]
        : sessions.length
          ? sessions.map((session) => sessionReport(session, sessions.length === 1))
          : [note(who ? "No such session is on record." : "No expired session is on record.")]),
    );
  } catch (e) {
    $("why-list").replaceChildren(note(e.message));
  }
}

function sessionReport(s, open) {
  const title = [
    s.ended_unix_ms && moment(s.ended_unix_ms),
    s.session,
    s.address,
    ...s.users,
    s.cause.replaceAll("_", " "),
  ];
  const line = ({ unix_ms, text }) =>
    el("li", {}, el("time", {}, moment(unix_ms)), el("span", { className: "text" }, text));
  const paths = s.paths.length < s.ephemerals ? [...s.paths, "…"] : s.paths;
  return el(
    "details",
    { open },
    el("summary", {}, title.filter(Boolean).join(" · ")),
    el("ol", { className: "events" }, ...s.history.map(line)),
    paths.length ? el("p", {}, `${count(s.ephemerals, "ephemeral znode")}: ${paths.join(", ")}`) : "",
    el("p", {}, el("b", {}, s.verdict)),
  );
}

$("why").onsubmit = (event) => {
  event.preventDefault();
  explainSessions();
};

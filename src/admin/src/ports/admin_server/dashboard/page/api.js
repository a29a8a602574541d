// Requests to the server's API.

// The user and password that requests carry; `null` is anonymous.
export let credential = null;

export function setCredential(value) {
  credential = value;
}

export async function ask(what, args) {
  const headers = credential ? { Authorization: `digest ${credential}` } : {};
  const url = new URL(`api/${what}?${new URLSearchParams(args)}`, import.meta.url);
  const answer = await fetch(url, {
    headers,
    cache: "no-store",
    signal: AbortSignal.timeout(what === "overview" ? 10e3 : 120e3),
  });
  const json = await answer.json();
  if (!answer.ok) throw new Error(json.error || answer.status);
  return json;
}

// The text to show for a failed view of the whole ensemble. The server sets `denied` if the viewer lacks permissions.
export const errorText = ({ error, denied }) =>
  denied ? "Shown to users with all permissions on /. Sign in on the Tree tab." : error;

// Formats a znode's data as text, JSON or a hex dump.

// Returns the kind of the data, and the text to show.
export function formatData(n) {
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
    const line = data.slice(at, at + 16);
    const codes = Array.from(line, (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    lines.push(`${at.toString(16).padStart(4, "0")}  ${codes.join(" ").padEnd(47)}  ${line.replace(/[^ -~]/g, "·")}`);
  }
  return lines.join("\n");
}

// Deeper levels are not indented further: their blanks grow with the square of the depth.
const DEPTH_MAX = 20;
// Indents the text without parsing it, so that numbers keep all of their digits.
function indented(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return json.replace(/("(?:\\.|[^"\\])*")|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token, text) => {
    if (text) return text;
    if (/^\s/.test(token)) return "";
    if (token.length > 1) return token[0] + token.at(-1);
    if ("{[".includes(token)) {
      depth++;
      return token + line();
    }
    if ("}]".includes(token)) {
      depth--;
      return line() + token;
    }
    return token === "," ? token + line() : ": ";
  });
}

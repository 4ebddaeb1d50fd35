// How the library reads a typed reply. Enter cannot wait for the server, so the page has this copy of the rules.
// tests/system/ui/test_replies.py compares the two.

/** The replies that acknowledge or resolve an alert. */
export const COMMANDS = ["ack", "acknowledge", "acknowledged", "resolve", "resolved"];

// `String.trim` would remove more, and so confuse two choices.
const trim = (text) => text.replace(/^[ \t\r\n]+|[ \t\r\n]+$/g, "");

/** Return the form in which replies are compared, as `normalize_reply` does. */
export function normalizeReply(text) {
  const withoutStop = trim(text).replace(/[.!]$/, "");
  return trim(withoutStop).toLowerCase();
}

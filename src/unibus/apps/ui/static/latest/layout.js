// Chooses the Latest view's columns and the order of its rows. A row has a `handle`, and a `report` unless it is empty.
const MAX_COLUMNS = 6;
/** Younger messages count as equally old. Otherwise a fleet that reports every few seconds would never stand still. */
const RECENT_SECONDS = 10;
const UNITS = { d: 86400, h: 3600, min: 60, s: 1 };

const compareText = new Intl.Collator("en", { numeric: true }).compare;

export const findField = (report, key) => report?.fields.find((field) => field.key === key);

/** Return the most common keys. One member's own keys become columns only if no key is shared. */
function chooseColumns(rows) {
  const counts = new Map();
  for (const { report } of rows) {
    for (const { key } of report?.fields ?? []) counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  const keys = [...counts.keys()];
  const shared = keys.filter((key) => counts.get(key) > 1);
  const ranked = (shared.length ? shared : keys).toSorted((a, b) => counts.get(b) - counts.get(a));
  const chosen = new Set(ranked.slice(0, MAX_COLUMNS));
  return keys.filter((key) => chosen.has(key)); // in the order in which they are written
}

/** Return what the columns leave out of a report, as text. */
export function describeRest(report, columns) {
  const others = report.fields.filter((field) => !columns.includes(field.key));
  const parts = others.map(({ key, text }) => `${key}: ${text}`);
  if (report.omitted) parts.push(`${report.omitted} more`);
  return report.summary || parts.join(" · ");
}

/** A message from the future is not recent: its sender's clock must not hide a silence. */
const isRecent = (age) => Math.abs(age) < RECENT_SECONDS;

export function formatAge(age) {
  if (isRecent(age)) return "just now";
  const [unit, size] = Object.entries(UNITS).find(([, seconds]) => Math.abs(age) >= seconds);
  const amount = `${Math.floor(Math.abs(age) / size)} ${unit}`;
  return age > 0 ? `${amount} ago` : `in ${amount}`;
}

/** Return a number or a text to sort by, or undefined for an empty cell. */
function readSortValue({ handle, report }, { column, key }, columns, asOf) {
  if (column === "name") return handle;
  if (column === "age") {
    if (!report) return Number.MAX_VALUE;
    return isRecent(asOf - report.at) ? 0 : Math.abs(asOf - report.at);
  }
  if (column === "message") return (report && describeRest(report, columns)) || undefined;
  const field = findField(report, key);
  return field?.number ?? field?.text;
}

/** Numbers come first and empty cells last, in both directions. */
const rankType = (value) => ["number", "string", "undefined"].indexOf(typeof value);

/** `sort` has a `column`, a `key` if that is "field", and `descending`. Equal rows keep their order. */
function sortRows(rows, sort, columns, asOf) {
  const values = new Map(rows.map((row) => [row, readSortValue(row, sort, columns, asOf)]));
  return rows.toSorted((first, second) => {
    const a = values.get(first);
    const b = values.get(second);
    if (typeof a !== typeof b || a === undefined) return rankType(a) - rankType(b);
    const order = typeof a === "number" ? a - b : compareText(a, b);
    return sort.descending ? -order : order;
  });
}

/** Return a row for each member, by name. */
export const listRows = (reports) =>
  reports.members.toSorted(compareText).map((handle) => ({ handle, ...reports.get(handle) }));

/** Return the `keys` of the columns, whether a last column is needed for the rest, and the `handles` in their order. */
export function arrange(rows, filter, sort, asOf) {
  const columns = chooseColumns(rows);
  const hasRest = !columns.length || rows.some(({ report }) => report?.fields.length && describeRest(report, columns));
  const matching = rows.filter((row) => row.handle.includes(filter));
  const handles = sortRows(matching, sort, columns, asOf).map((row) => row.handle);
  return { keys: columns, hasRest, handles };
}

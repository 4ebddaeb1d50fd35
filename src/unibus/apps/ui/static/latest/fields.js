// Which of the reports' fields the Latest view shows first, and how. See `FieldView` in views/latest.py.
const MAX_COLUMNS = 6;
const MAX_NUMBER_CHARS = 8;
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const SCIENTIFIC = new Intl.NumberFormat("en", { notation: "scientific", maximumSignificantDigits: 2 });

export const findField = (report, key) => report?.fields.find((field) => field.key === key);

/** Lower is better: numbers and then texts that vary, other numbers, other values, and timestamps. */
function rankField(field, varies) {
  if (field.is_time) return 4;
  if (varies) return field.number === null ? 1 : 0;
  return field.number ? 2 : 3; // a zero is more often an id or an idle counter than a reading
}

/** Return whether a key's value differs between members, or has changed while the page was open. */
function hasVaried(key, fields, rows) {
  const [first] = fields;
  if (fields.some((field) => field.text !== first.text)) return true;
  const isDifferent = ({ numbers }) => numbers.has(key) && numbers.get(key) !== first.number;
  return rows.some(({ samples }) => samples?.some(isDifferent));
}

/** Return the best keys, and among equals the most common. One member's own keys count only if no key is shared. */
export function chooseColumns(rows) {
  const allFields = rows.flatMap(({ report }) => report?.fields ?? []);
  const groups = [...Map.groupBy(allFields, (field) => field.key)];
  const shared = groups.filter(([, fields]) => fields.length > 1);
  const candidates = (shared.length ? shared : groups).map(([key, fields]) => {
    const varies = hasVaried(key, fields, rows);
    const ranks = fields.map((field) => rankField(field, varies)).toSorted();
    return { key, count: fields.length, rank: ranks[Math.floor(ranks.length / 2)] }; // the median ignores an odd member
  });
  const best = candidates.toSorted((a, b) => a.rank - b.rank || b.count - a.count).slice(0, MAX_COLUMNS);
  return candidates.filter((candidate) => best.includes(candidate)).map(({ key }) => key); // as they are written
}

/** Split a dotted name into its last part, and the `group` before that. */
export function splitKey(key) {
  const start = key.lastIndexOf(".", key.length - 2) + 1;
  return { group: key.slice(0, start), name: key.slice(start) };
}

/** Return a key's last part, or the whole key if another of the `keys` ends in the same way. */
export function abbreviateKey(key, keys) {
  const { name } = splitKey(key);
  return keys.some((other) => other !== key && splitKey(other).name === name) ? key : name;
}

/** Cut a long fraction, as of 0.30000000000000004, after three digits. Rounding could change the digits before them. */
export function formatValue({ text, number }) {
  if (number === null || text.length <= MAX_NUMBER_CHARS) return text;
  return text.replace(/^(-?0\.0*\d{1,3}|-?\d+\.\d{1,3})\d*/, (_, start) => start.replace(/(\.\d+?)0+$/, "$1"));
}

/** Round a number to a few characters that keep its size, such as "123B" or "1.2E-7". */
export function abbreviateNumber(number) {
  const size = Math.abs(number);
  const hasCompactForm = size === 0 || (size >= 0.01 && size < 1e15);
  return (hasCompactForm ? COMPACT : SCIENTIFIC).format(number);
}

/** Return what the columns leave out of a report, as text that starts with the readings. */
export function describeRest(report, columns) {
  const keys = report.fields.map((field) => field.key);
  const others = report.fields.filter((field) => !columns.includes(field.key));
  const ranked = others.toSorted((a, b) => rankField(a, false) - rankField(b, false));
  const parts = ranked.map((field) => `${abbreviateKey(field.key, keys)}: ${formatValue(field)}`);
  if (report.omitted) parts.push(`${report.omitted} more`);
  return report.summary || parts.join(" · ");
}

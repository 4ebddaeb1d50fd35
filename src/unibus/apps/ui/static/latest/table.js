// The Latest view's table. Keys and values are a member's text, and are never inserted as markup.
import { useMemo, useRef } from "preact/hooks";
import { html, Icon, memo } from "../common/components.js";
import { formatExactTime } from "../common/format.js";
import { RevokedDevice, useRevokedDevice } from "../devices/notices.js";
import { abbreviateKey, abbreviateNumber, describeRest, findField, formatValue, splitKey } from "./fields.js";
import { arrange, formatAge } from "./layout.js";
import { measureSilence } from "./silence.js";

const SPARKLINE = { width: 72, height: 16 };
const WRITTEN_NUMBER = /^-?\d+(\.\d+)?$/; // shell scripts send their numbers as text

function Sparkline({ values }) {
  const { width, height } = SPARKLINE;
  const low = Math.min(...values) / 2; // halved, so that no difference overflows
  const range = Math.max(...values) / 2 - low;
  const points = values.map((value, index) => {
    const share = range ? (value / 2 - low) / range : 0.5;
    return `${((index * width) / (values.length - 1)).toFixed(1)},${((1 - share) * height).toFixed(1)}`;
  });
  return html`<svg class="sparkline ${range ? "" : "flat"}" viewBox="0 0 ${width} ${height}" preserveAspectRatio="none" aria-hidden="true">
    <polyline points=${points.join(" ")} />
  </svg>`;
}

/** Shows `text` if all of it fits, and otherwise the abbreviated `number`: cutting off digits would change its size. */
const Reading = ({ text, number }) =>
  html`<span class="reading" data-short=${abbreviateNumber(number)}><span>${text}</span></span>`;

function Cell({ label, field, samples }) {
  if (!field) return html`<td />`;
  if (field.number === null && !WRITTEN_NUMBER.test(field.text))
    return html`<td data-label=${label} title=${field.text}><bdi>${field.text}</bdi></td>`;
  const values = samples.map((sample) => sample.numbers.get(field.key)).filter((value) => value !== undefined);
  return html`
    <td data-label=${label} title=${field.text}>
      <div class="number"><${Reading} text=${formatValue(field)} number=${field.number ?? Number(field.text)} />${values.length > 1 && html`<${Sparkline} values=${values} />`}</div>
    </td>`;
}

const Content = memo(({ report, samples, columns, hasRest }) => {
  const span = columns.length + Number(hasRest);
  if (!report) return html`<td class="text" colspan=${span} />`;
  if (report.deleted) return html`<td class="text muted" colspan=${span}><em>Deleted</em></td>`;
  const rest = describeRest(report, columns);
  const toText = (colspan) =>
    html`<td class="text" colspan=${colspan} title=${rest}>${rest && html`<bdi>${rest}</bdi>`}</td>`;
  if (!columns.some((key) => findField(report, key))) return toText(span);
  return html`
    ${columns.map((key) => html`<${Cell} label=${abbreviateKey(key, columns)} field=${findField(report, key)} samples=${samples} />`)}
    ${hasRest && toText(1)}`;
});

const Row = memo(({ handle, report, samples, age, isSilent, isMe, columns, hasRest }) => {
  const revokedDevice = useRevokedDevice(report?.device);
  return html`
    <tr class=${isSilent ? "silent bad" : ""}>
      <th scope="row" title=${handle}>
        ${handle}${isMe && html` <small>you</small>`}
        ${revokedDevice && html`<${RevokedDevice} name=${revokedDevice} />`}
      </th>
      <td class="age" title=${report && formatExactTime(report.at)}>
        ${isSilent && html`<strong><${Icon} icon="cloud-off" />Silent</strong> `}${age}
      </td>
      <${Content} report=${report} samples=${samples} columns=${columns} hasRest=${hasRest} />
    </tr>`;
});

function Heading({ label, column, name, sort, onSort }) {
  const isSorted = sort.column === column && sort.key === name;
  const direction = sort.descending ? "descending" : "ascending";
  const descending = isSorted ? !sort.descending : column === "age" || column === "field";
  const lines = splitKey(label);
  return html`
    <th scope="col" class=${column === "field" ? "key" : ""} aria-sort=${isSorted ? direction : null}>
      <button title=${label} aria-label=${label} onClick=${() => onSort({ column, key: name, descending })}>
        <span>${lines.group && html`<bdi class="group">${lines.group}</bdi>`}<bdi>${lines.name}</bdi></span><${Icon} icon="arrow-down" />
      </button>
    </th>`;
}

/** While `isHeld`, return the value from before, unless `version` changes. */
function useHeld(value, isHeld, version) {
  const held = useRef();
  if (!isHeld || held.current?.version !== version) held.current = { value, version };
  return held.current.value;
}

/** While `isHeld`, the cells change but nothing moves, until the user sorts, or changes the `filter` or the `limit`. */
export const LatestTable = memo(({ rows, filter, asOf, limit, me, sort, onSort, isHeld, onHold }) => {
  const layout = arrange(rows, filter, sort, { asOf, limit });
  const { keys, hasRest, handles } = useHeld(layout, isHeld, JSON.stringify([sort, filter, limit]));
  const columns = useMemo(() => keys, [JSON.stringify(keys)]); // a new array would redraw every row
  const byHandle = new Map(rows.map((row) => [row.handle, row]));
  function toRow(handle) {
    const row = byHandle.get(handle);
    const noReport = row?.isUnknown ? "No recent message" : "No message";
    const absence = row ? noReport : "Cannot send";
    const age = row?.report ? formatAge(asOf - row.report.at) : absence;
    const isSilent = Boolean(row && measureSilence(row, asOf, limit));
    return html`<${Row} key=${handle} handle=${handle} ...${row} age=${age} isSilent=${isSilent}
      isMe=${handle === me} columns=${columns} hasRest=${hasRest} />`;
  }
  const sorting = { sort, onSort };
  return html`
    <div class="card latest-table" role="region" aria-label="Latest messages" tabindex="0">
      <table>
        <thead>
          <tr>
            <${Heading} label="Name" column="name" ...${sorting} />
            <${Heading} label="Last message" column="age" ...${sorting} />
            ${columns.map((key) => html`<${Heading} key=${key} label=${key || '""'} column="field" name=${key} ...${sorting} />`)}
            ${hasRest && html`<${Heading} label=${columns.length ? "Other" : "Message"} column="message" ...${sorting} />`}
          </tr>
        </thead>
        <tbody onPointerEnter=${() => onHold(true)} onPointerLeave=${() => onHold(false)}>${handles.map(toRow)}</tbody>
      </table>
      ${!handles.length && html`<p>No member’s name contains “${filter}”.</p>`}
    </div>`;
});

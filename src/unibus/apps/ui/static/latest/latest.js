// A room's Latest view: a row for each member who can send, with the silent members first.
import { useMemo, useState } from "preact/hooks";
import { Empty, html, Icon, IconButton, Panel, Select } from "../common/components.js";
import { capitalize, formatExactTime, plural } from "../common/format.js";
import { describeOutage } from "../common/freshness.js";
import { RoomHeader } from "../rooms/header.js";
import { RoomDetails } from "../rooms/room.js";
import { listRows } from "./layout.js";
import { useReports } from "./reports.js";
import { isMachine, measureSilence, recallSilenceLimit, rememberSilenceLimit, SILENCE_LIMITS } from "./silence.js";
import { LatestTable } from "./table.js";

const LONGEST_SILENCE = { column: "silence", descending: true };

/** Return why the table does not show the present, or null if it does. */
function findProblem(state, reports) {
  const outage = describeOutage(state);
  if (outage) return outage;
  if (reports.error) return capitalize(reports.error.message);
  if (reports.isBehind) return "Catching up with the room";
  if (reports.isFresh) return null;
  return reports.isLoading ? "Loading the latest messages again" : "Waiting for the server";
}

function Summary({ rows, asOf, limit, isHeld }) {
  const machines = rows.filter(isMachine);
  const silent = machines.filter((row) => measureSilence(row, asOf, limit));
  return html`
    <p class="summary">
      <span class=${silent.length ? "bad" : ""}>${silent.length} of ${machines.length} silent for over ${SILENCE_LIMITS[limit]}</span>
      ${isHeld && html`<small>Rows stay in place while you point at them</small>`}
    </p>`;
}

function Overview({ state, room }) {
  const reports = useReports(room);
  const [filter, setFilter] = useState("");
  const [sort, setSort] = useState(LONGEST_SILENCE);
  const [isHeld, setHeld] = useState(false);
  const [limit, setLimit] = useState(() => recallSilenceLimit(room.id));
  function chooseLimit(event) {
    rememberSilenceLimit(room.id, event.target.value);
    setLimit(Number(event.target.value));
  }
  // The page's state changes several times a second in a busy room, and must not redraw the table.
  const rows = useMemo(() => reports.members && listRows(reports), [reports.members, room.deleted.length]);
  if (!rows && reports.error)
    return html`
      <${Empty} icon="cloud-off" title="Could not load the latest messages">
        <p role="alert">${capitalize(reports.error.message)}</p><p aria-busy="true">Retrying…</p>
      <//>`;
  if (!rows)
    return html`<div class="empty" role="status"><p aria-busy="true">Loading the latest message of ${plural(room.members, "member")}…</p></div>`;
  const problem = findProblem(state, reports);
  return html`
    <div class="latest ${problem ? "stale" : ""}">
      <div class="latest-tools">
        <input type="search" aria-label="Filter by name" placeholder="Filter by name" autocomplete="off" autocapitalize="none"
          spellcheck=${false} value=${filter} onInput=${(event) => setFilter(event.target.value)} />
        <${Select} label="Silent after" options=${SILENCE_LIMITS} initial=${limit} onChange=${chooseLimit} />
        ${!problem && html`<${Summary} rows=${rows} asOf=${reports.asOf} limit=${limit} isHeld=${isHeld} />`}
        ${
          problem &&
          html`
          <p class="row notice warn" role="status" title=${problem}>
            <${Icon} icon="cloud-off" /><span><strong>Not live since ${formatExactTime(reports.asOf)}.</strong> ${problem}.</span>
          </p>`
        }
      </div>
      <${LatestTable} rows=${rows} filter=${filter.trim().toLowerCase()} asOf=${reports.asOf} limit=${limit}
        me=${state.me.handle} sort=${sort} onSort=${setSort} isHeld=${isHeld} onHold=${setHeld} />
    </div>`;
}

export function Latest({ state, room, topic, onView }) {
  const [hasDetails, setDetails] = useState(false);
  return html`
    <div class="chat">
      <div class="conversation">
        <${RoomHeader} room=${room} topic=${topic} view="Latest" onView=${onView}>
          <${IconButton} icon="users" label="Room details" aria-expanded=${hasDetails} onClick=${() => setDetails(!hasDetails)} />
        <//>
        <${Overview} key=${room.id} state=${state} room=${room} />
      </div>
      ${
        hasDetails &&
        html`
        <${Panel} title="Room details" onClose=${() => setDetails(false)}>
          <${RoomDetails} state=${state} room=${room} topic=${topic} />
        <//>`
      }
    </div>`;
}

// The Status page, which says whether the sources in the user's rooms are all right, and each source's own page.
import { Badge, Empty, Header, html, Icon, Loaded, Summary } from "../common/components.js";
import { capitalize, formatDateTime, formatDuration, plural } from "../common/format.js";
import { useFreshResource } from "../common/freshness.js";
import { formatSchedule, History, MINUTE, Strip } from "./checks.js";
import { createSource, OtherTokens, SourceControls, WatchGateway } from "./sources.js";

/** In the order of the list. The summary counts sources by `group`. */
const STATES = {
  archived: { group: "problem", tone: "bad", label: "Room archived" },
  lost: { group: "problem", tone: "bad", label: "Room lost" },
  failed: { group: "problem", tone: "bad", label: "Failed" },
  overdue: { group: "problem", tone: "bad", label: "Overdue" },
  over_budget: { group: "problem", tone: "bad", label: "Over its budget" },
  firing: { group: "problem", tone: "bad", label: "Open alerts" },
  unknown: { group: "unknown", tone: "warn", label: "Unknown" },
  due: { group: "waiting", tone: "", label: "Ping is due" },
  new: { group: "waiting", tone: "", label: "Waiting for its first ping" },
  waiting: { group: "waiting", tone: "", label: "Waiting for its next ping" },
  paused: { group: "paused", tone: "", label: "Paused" },
  unchecked: { group: "unchecked", tone: "", label: "No check" },
  running: { group: "fine", tone: "info", label: "Running" },
  ok: { group: "fine", tone: "good", label: "OK" },
  quiet: { group: "fine", tone: "", label: "No open alerts" },
};

const rank = (source) => Object.keys(STATES).indexOf(source.state);

function labelOf({ state, schedule, open_alerts }) {
  if (state === "firing") return plural(open_alerts, "open alert");
  if (state === "new" && !schedule) return "Waiting for its first message";
  return STATES[state].label;
}

/** Fetch a `StatusView`. Once the answer is out of date, every source in it is unknown. */
function useStatus(path, state) {
  const resource = useFreshResource(path, state);
  if (!resource.staleReason) return resource;
  const sources = resource.data.sources.map((source) => ({ ...source, state: "unknown" }));
  return { ...resource, data: { ...resource.data, sources, problem: resource.staleReason } };
}

function summarize(sources) {
  const count = (group) => sources.filter((source) => STATES[source.state].group === group).length;
  const all = plural(sources.length, "source");
  if (count("fine") === sources.length)
    return { tone: "good", title: sources.length === 1 ? "Your source is fine" : `All ${all} are fine` };
  const groups = ["fine", "waiting", "paused", "unchecked", "unknown"].filter(count);
  const detail = groups.map((group) => `${count(group)} ${group}`).join(", ");
  const problems = count("problem");
  if (problems)
    return { tone: "bad", title: `${problems} of ${all} ${problems === 1 ? "has" : "have"} a problem`, detail };
  if (count("unknown"))
    return { tone: "warn", title: `The state of ${plural(count("unknown"), "source")} is unknown`, detail };
  return { tone: "", title: "No source reports a problem", detail };
}

function formatRelative(at) {
  const age = Date.now() / 1000 - at;
  if (Math.abs(age) < MINUTE) return age < 0 ? "within a minute" : "just now";
  return age < 0 ? `in ${formatDuration(-age)}` : `${formatDuration(age)} ago`;
}

function describeNext({ paused_until, next_run_at, schedule }) {
  if (paused_until) return `Resumes ${formatRelative(paused_until)}`;
  if (!next_run_at) return capitalize(formatSchedule(schedule));
  return `${next_run_at < Date.now() / 1000 ? "Expected" : "Next due"} ${formatRelative(next_run_at)}`;
}

const SourceRow = ({ source }) => html`
  <li class="source-row" data-state=${source.state}>
    <div class="source-name">
      <a href="#/status/${new URLSearchParams({ name: source.name })}">${source.name}</a>
      <small>${Object.values(source.rooms).join(", ")}</small>
    </div>
    <${Badge} tone=${STATES[source.state].tone}>${labelOf(source)}<//>
    ${source.schedule ? html`<${Strip} results=${source.results} />` : html`<small class="grow">${source.message?.text}</small>`}
    <div class="source-times">
      ${source.heard_at && html`<small>Last ${source.schedule ? "run" : "message"} ${formatRelative(source.heard_at)}</small>`}
      ${source.schedule && html`<small>${describeNext(source)}</small>`}
    </div>
  </li>`;

function SourceList({ data, serverProblems }) {
  if (data.gateway === "elsewhere")
    return html`
      <${Empty} icon="server" title="The gateway is on another machine">
        <p>Only the web interface on that machine knows how the sources are doing. Their alerts still appear under Needs attention.</p>
        <p>To give this machine a gateway too, its owner runs <code>unibus gateway init --room ROOM --handle gateway-2</code> on it.</p>
      <//>`;
  if (!data.sources.length)
    return html`
      ${data.problem && html`<p class="notice warn">${data.problem}</p>`}
      <${Empty} icon="webhook" title="No sources in your rooms">
        <p>A source is a program that sends alerts, such as a cron job, Alertmanager or Home Assistant.</p>
      <//>`;
  const sources = data.sources.toSorted((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name));
  const summary = summarize(sources);
  return html`
    <${Summary} ...${summary} detail=${data.problem ?? summary.detail} />
    ${!data.problem && serverProblems.map(({ title }) => html`<a class="notice warn" href="#/attention">${title}</a>`)}
    <ul class="card source-list" aria-label="Sources">
      ${sources.map((source) => html`<${SourceRow} key=${source.name} source=${source} />`)}
    </ul>`;
}

function Overview({ state }) {
  const resource = useStatus("status", state);
  const { data, reload } = resource;
  const management = data?.management;
  return html`
    <${Header} title="Status" subtitle="The sources in your rooms">
      ${management && html`<button onClick=${() => createSource(state.rooms, management, reload)}><${Icon} icon="plus" />New source</button>`}
    <//>
    <div class="page status-page">
      <${Loaded} resource=${resource}>${() => html`<${SourceList} data=${data} serverProblems=${state.problems} />`}<//>
      ${management && data.gateway === "here" && !management.is_watched && html`<${WatchGateway} reload=${reload} />`}
      ${management && html`<${OtherTokens} tokens=${management.other_tokens} reload=${reload} />`}
    </div>`;
}

function explainState({ state, open_alerts }) {
  if (state === "archived")
    return "An archived room takes no alerts. An administrator can revoke this source, and create it again for another room.";
  if (state === "unchecked") return "Nobody is told if this source stops. A new schedule gives it a new ping URL.";
  if (state === "lost") return "The gateway can no longer write in this source’s room. Ask an owner of the room.";
  if (state === "over_budget")
    return "The gateway has recently refused messages or files. The alert in the room says what to do.";
  if (state === "unknown") return "The alerts in this source’s room have not been read yet.";
  if (state === "quiet") return "This source has no schedule, so nobody is told if it stops sending.";
  return open_alerts > 0 && html`<a href="#/attention">Show what needs attention</a>`;
}

const TimeFact = ({ label, at }) =>
  at && html`<dt>${label}</dt><dd>${formatDateTime(at)} <small>${formatRelative(at)}</small></dd>`;

const Facts = ({ rooms, schedule, paused_until, heard_at, next_run_at, due_at, message }) => html`
  <dl>
    <dt>Sends to</dt><dd>${Object.entries(rooms).map(([id, label]) => html`<a href="#/${id}">${label}</a> `)}</dd>
    <dt>Schedule</dt><dd>${schedule ? capitalize(formatSchedule(schedule)) : "None"}</dd>
    <${TimeFact} label="Paused until" at=${paused_until} />
    <${TimeFact} label=${schedule ? "Last run" : "Last heard"} at=${heard_at} />
    <${TimeFact} label=${next_run_at < Date.now() / 1000 ? "Expected" : "Next run"} at=${next_run_at} />
    <${TimeFact} label="Deadline" at=${due_at === next_run_at ? null : due_at} />
    ${message && html`<dt>Last message</dt><dd><a href=${message.route}>${message.text || "Show in room"}</a></dd>`}
  </dl>`;

function SourceDetails({ data, reload }) {
  const [source] = data.sources;
  if (!source) return html`<${Empty} icon="webhook" title="No such source in your rooms" />`;
  return html`
    <${Summary} tone=${STATES[source.state].tone} title=${labelOf(source)} detail=${source.state === "unknown" && data.problem ? data.problem : explainState(source)} />
    <div class="card source-facts">
      ${source.schedule && html`<${Strip} results=${source.results} />`}
      <${Facts} ...${source} />
    </div>
    ${data.management && html`<${SourceControls} source=${source} reload=${reload} />`}
    ${source.schedule && html`<h2>History</h2><${History} results=${source.results} />`}`;
}

function SourcePage({ state, name }) {
  const resource = useStatus(`status?${new URLSearchParams({ name })}`, state);
  const source = resource.data?.sources[0];
  return html`
    <${Header} title=${source?.name ?? "Source"} subtitle=${source?.kind}><a href="#/status">All sources</a><//>
    <div class="page status-page" data-state=${source?.state}>
      <${Loaded} resource=${resource}>${(data) => html`<${SourceDetails} data=${data} reload=${resource.reload} />`}<//>
    </div>`;
}

export function Status({ state, subpath }) {
  const name = new URLSearchParams(subpath).get("name");
  return name ? html`<${SourcePage} key=${name} state=${state} name=${name} />` : html`<${Overview} state=${state} />`;
}

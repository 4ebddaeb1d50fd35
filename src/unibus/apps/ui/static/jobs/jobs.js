// A room's Jobs view: its queues, and the unfinished jobs of the chosen one. See views/jobs.py.
import { useState } from "preact/hooks";
import { post } from "../common/api.js";
import { Badge, confirmDanger, Empty, html, Loaded, Summary, showFailure, Table } from "../common/components.js";
import { formatDateTime, formatDuration, plural } from "../common/format.js";
import { useFreshResource } from "../common/freshness.js";
import { Pages } from "../common/paging.js";
import { RoomHeader } from "../rooms/header.js";
import { JobTable, STATES } from "./table.js";

const POLL_MS = 2000;
const MAX_NAMED_WORKERS = 3;
const ANY_QUEUE = "*";

const countJobs = (queue) => Object.keys(STATES).reduce((sum, state) => sum + queue[state], 0);

const WorkCommand = ({ room }) => html`<code>unibus work ${room.id} --queue NAME -- COMMAND</code>`;

const WithoutWorker = ({ room, isLate }) => html`
  <${Summary} tone=${isLate ? "bad" : ""} title="No worker has started in this room"
    detail=${html`Each message waits as a job for the first worker. To start one, run <${WorkCommand} room=${room} />`} />`;

function Verdict({ room, queues }) {
  const failed = queues.reduce((sum, queue) => sum + queue.failed, 0);
  const expired = queues.reduce((sum, queue) => sum + queue.expired, 0);
  const late = queues.filter((queue) => queue.late).length;
  if (queues.some((queue) => queue.name === ANY_QUEUE))
    return html`<${WithoutWorker} room=${room} isLate=${late > 0} />`;
  const unserved = queues.filter((queue) => !queue.workers.length).length;
  const problems = [
    late && plural(late, "late queue"),
    failed && plural(failed, "failed job"),
    expired && `${plural(expired, "job")} whose worker has stopped responding`,
    unserved && `${plural(unserved, "queue")} without a worker`,
  ].filter(Boolean);
  if (!problems.length) return html`<${Summary} tone="good" title="No job has failed or is late" />`;
  return html`<${Summary} tone=${late || failed ? "bad" : "warn"} icon="bell" title=${problems.join(", ")} />`;
}

function Workers({ queue: { workers, abandoned } }) {
  if (!workers.length) return html`<${Badge} tone="warn">no worker<//>`;
  const more = workers.length - MAX_NAMED_WORKERS;
  return html`
    <span title=${workers.join(", ")}>${workers.slice(0, MAX_NAMED_WORKERS).join(", ")}${more > 0 && ` and ${more} more`}</span>
    ${abandoned && html` <${Badge} tone="warn">removed<//>`}`;
}

function Age({ queue: { age, late } }) {
  if (age === null) return "–";
  return late ? html`<${Badge} tone="bad">${formatDuration(age)}, late<//>` : formatDuration(age);
}

const QueueRow = ({ queue, isChosen, onChoose }) => html`
  <tr class=${isChosen ? "chosen" : ""}>
    <td class="name"><button aria-pressed=${isChosen} onClick=${() => onChoose(queue.key)}>${queue.name === ANY_QUEUE ? "Any queue" : queue.name}</button></td>
    <td class="age"><${Age} queue=${queue} /></td>
    <td class="counts">
      ${Object.entries(STATES).map(([state, { tone, label }]) => queue[state] > 0 && html`<${Badge} tone=${tone}>${queue[state].toLocaleString()} ${label}<//> `)}
    </td>
    <td class="workers"><${Workers} queue=${queue} /></td>
  </tr>`;

function describeJobs(queue) {
  if (queue.name === ANY_QUEUE) return "Waiting messages";
  return `${countJobs(queue) ? "Unfinished jobs of" : "No unfinished jobs in"} ${queue.name}`;
}

function ChosenQueue({ room, data, reload, onPage }) {
  const queue = data.queues.find(({ key }) => key === data.chosen);
  const act = (action, options) =>
    post(`rooms/${room.id}/jobs/${action}`, { queue: queue.key, ...options }).then(reload);
  const dismiss = () =>
    confirmDanger(
      `Dismiss ${plural(queue.failed, "failed job")} of ${queue.name}?`,
      "A dismissed job can no longer be retried, but its message stays in the room. Jobs that fail from now on are kept.",
      "Dismiss",
      () => act("dismiss", { through: data.through }),
    );
  return html`
    <div class="row jobs-heading">
      <h2>${describeJobs(queue)}</h2>
      ${
        data.may_manage &&
        queue.failed > 0 &&
        html`
        <button class="quiet" onClick=${() => act("retry").catch(showFailure)}>Retry ${queue.failed.toLocaleString()} failed</button>
        <button class="quiet" onClick=${dismiss}>Dismiss</button>`
      }
    </div>
    <${JobTable} room=${room} jobs=${data.jobs} asOf=${data.as_of} act=${act} />
    <${Pages} label="Jobs" first=${data.first} size=${data.page_size} total=${countJobs(queue)} onPage=${onPage} />`;
}

const Coverage = ({ room, data }) => html`
  <small>
    ${
      data.searched_since === null
        ? "The whole room was searched."
        : html`Only the messages since ${formatDateTime(data.searched_since)} were searched, so older queues and waiting jobs can be missing. <code>unibus queue list ${room.id}</code> reads the whole room.`
    }
    ${data.omitted.length > 0 && ` Not all queues of ${data.omitted.join(", ")} are shown, because there are too many.`}
  </small>`;

function Queues({ state, room }) {
  const [choice, setChoice] = useState({ queue: "", first: "0" });
  const resource = useFreshResource(`rooms/${room.id}/jobs?${new URLSearchParams(choice)}`, state, POLL_MS);
  const { data, staleReason, reload } = resource;
  const choose = (queue, first = 0) => setChoice({ queue, first: `${first}` });
  if (!data) return html`<${Loaded} resource=${resource} />`;
  if (staleReason)
    return html`<div class="page jobs"><${Summary} tone="warn" title="Not live" detail=${staleReason} /></div>`;
  if (!data.queues.length)
    return html`
      <${Empty} icon="inbox" title="No queues in this room">
        <p>A queue appears when a job is submitted, or when a worker starts: <${WorkCommand} room=${room} /></p>
        <p><${Coverage} room=${room} data=${data} /></p>
      <//>`;
  // Keep the first queue's jobs on the screen, even once a retry has moved that queue down.
  if (!choice.queue) choose(data.chosen);
  return html`
    <div class="page jobs">
      <${Verdict} room=${room} queues=${data.queues} />
      <${Table} label="Queues" columns=${["Queue", "Oldest job", "Jobs", "Workers"]}>
        ${data.queues.map((queue) => html`<${QueueRow} key=${queue.key} queue=${queue} isChosen=${queue.key === data.chosen} onChoose=${choose} />`)}
      <//>
      <${ChosenQueue} room=${room} data=${data} reload=${reload} onPage=${(first) => choose(data.chosen, first)} />
      <${Coverage} room=${room} data=${data} />
    </div>`;
}

export const Jobs = ({ state, room, topic, onView }) => html`
  <div class="chat">
    <div class="conversation">
      <${RoomHeader} room=${room} topic=${topic} view="Jobs" onView=${onView} />
      <${Queues} key=${room.id} state=${state} room=${room} />
    </div>
  </div>`;

// A room's Jobs view: its queues, and the unfinished jobs of the chosen one. See views/jobs.py.
import { useState } from "preact/hooks";
import { post, useResource } from "../common/api.js";
import { Badge, confirmDanger, Empty, html, Loaded, Summary, showFailure, Table } from "../common/components.js";
import { capitalize, formatDateTime, formatDuration, formatExactTime, plural } from "../common/format.js";
import { RoomHeader } from "../rooms/header.js";

const POLL_MS = 2000;
const MAX_NAMED_WORKERS = 3;
const TONES = { failed: "bad", running: "good", waiting: "" };

const countJobs = (queue) => queue.failed + queue.running + queue.waiting;

function Verdict({ data, error }) {
  if (error)
    return html`<${Summary} tone="warn" title="Not live since ${formatExactTime(data.as_of)}" detail=${capitalize(error.message)} />`;
  const failed = data.queues.reduce((sum, queue) => sum + queue.failed, 0);
  const late = data.queues.filter((queue) => queue.late).length;
  const unserved = data.queues.filter((queue) => !queue.workers.length).length;
  const problems = [
    late && plural(late, "late queue"),
    failed && plural(failed, "failed job"),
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
    <td class="name"><button aria-pressed=${isChosen} onClick=${() => onChoose(queue.key)}>${queue.name}</button></td>
    <td class="age"><${Age} queue=${queue} /></td>
    <td class="counts">
      ${Object.entries(TONES).map(([state, tone]) => queue[state] > 0 && html`<${Badge} tone=${tone}>${queue[state].toLocaleString()} ${state}<//> `)}
    </td>
    <td class="workers"><${Workers} queue=${queue} /></td>
  </tr>`;

function JobRow({ job, asOf, act }) {
  const cancel = () =>
    confirmDanger(
      "Cancel this job?",
      "The job and its attachment are deleted for everyone. If the job is running, it is interrupted.",
      "Delete the job",
      () => act("cancel", job.id),
    );
  return html`
    <tr>
      <td><${Badge} tone=${TONES[job.state]}>${job.state}<//></td>
      <td class="job">
        <code title=${job.text}><bdi>${job.text || "(empty)"}</bdi></code>
        ${job.worker && html`<small>on <bdi>${job.worker}</bdi></small>`}
        ${job.error && html`<small><bdi>${job.error}</bdi></small>`}
      </td>
      <td>${formatDuration(Math.max(0, asOf - job.stored_at))}</td>
      <td>${plural(job.attempts, "attempt")}</td>
      <td class="sender" title=${job.handle}><span>${job.handle}</span></td>
      <td class="buttons">
        ${job.may_retry && html`<button class="quiet" onClick=${() => act("retry", job.id).catch(showFailure)}>Retry</button>`}
        ${job.may_cancel && html`<button class="quiet" onClick=${cancel}>Cancel</button>`}
      </td>
    </tr>`;
}

function ChosenQueue({ room, data, reload }) {
  const queue = data.queues.find(({ key }) => key === data.chosen);
  const act = (action, job) => post(`rooms/${room.id}/jobs/${action}`, { queue: queue.key, job }).then(reload);
  const dismiss = () =>
    confirmDanger(
      `Dismiss the failed jobs of ${queue.name}?`,
      "They can then no longer be retried. Their messages stay in the room.",
      "Dismiss",
      () => act("dismiss"),
    );
  const unlisted = countJobs(queue) - data.jobs.length;
  return html`
    <div class="row jobs-heading">
      <h2>${countJobs(queue) ? "Unfinished jobs of" : "No unfinished jobs in"} ${queue.name}</h2>
      ${
        data.may_manage &&
        queue.failed > 0 &&
        html`
        <button class="quiet" onClick=${() => act("retry").catch(showFailure)}>Retry ${queue.failed.toLocaleString()} failed</button>
        <button class="quiet" onClick=${dismiss}>Dismiss</button>`
      }
    </div>
    ${
      data.jobs.length > 0 &&
      html`
      <${Table} label="Unfinished jobs" columns=${["State", "Job", "Age", "Attempts", "From", html`<span class="sr-only">Actions</span>`]}>
        ${data.jobs.map((job) => html`<${JobRow} key=${job.id} job=${job} asOf=${data.as_of} act=${act} />`)}
      <//>`
    }
    ${unlisted > 0 && html`<small>And ${plural(unlisted, "more job")}. <code>unibus --json queue show</code> lists all of them.</small>`}`;
}

const Coverage = ({ data }) => html`
  <small>
    ${
      data.searched_since === null
        ? "The whole room was searched."
        : html`Only the messages since ${formatDateTime(data.searched_since)} were searched, so older queues and waiting jobs can be missing. <code>unibus queue list</code> reads the whole room.`
    }
    ${data.omitted.length > 0 && ` Not all queues of ${data.omitted.join(", ")} are shown, because there are too many.`}
  </small>`;

function Queues({ room }) {
  const [choice, setChoice] = useState("");
  const resource = useResource(`rooms/${room.id}/jobs?${new URLSearchParams({ queue: choice })}`, null, POLL_MS);
  const { data, error, reload } = resource;
  if (!data) return html`<${Loaded} resource=${resource} />`;
  if (!data.queues.length && !error)
    return html`
      <${Empty} icon="inbox" title="No queues in this room">
        <p>A queue appears when a worker starts with <code>unibus work</code>, or when a job is submitted.</p>
        <p><${Coverage} data=${data} /></p>
      <//>`;
  // Keep the first queue's jobs on the screen, even once a retry has moved that queue down.
  if (!choice && data.chosen) setChoice(data.chosen);
  return html`
    <div class="page jobs">
      <${Verdict} data=${data} error=${error} />
      <${Table} label="Queues" columns=${["Queue", "Oldest job", "Jobs", "Workers"]}>
        ${data.queues.map((queue) => html`<${QueueRow} key=${queue.key} queue=${queue} isChosen=${queue.key === data.chosen} onChoose=${setChoice} />`)}
      <//>
      ${data.chosen && html`<${ChosenQueue} room=${room} data=${data} reload=${reload} />`}
      <${Coverage} data=${data} />
    </div>`;
}

export const Jobs = ({ room, topic, onView }) => html`
  <div class="chat">
    <div class="conversation">
      <${RoomHeader} room=${room} topic=${topic} view="Jobs" onView=${onView} />
      <${Queues} key=${room.id} room=${room} />
    </div>
  </div>`;

// The Jobs view's table of unfinished jobs. See `JobView` in views/jobs.py.
import { Badge, html, openDialog, showFailure, Table } from "../common/components.js";
import { formatDateTime, formatDuration, plural } from "../common/format.js";

export const STATES = {
  failed: { tone: "bad", label: "failed" },
  expired: { tone: "warn", label: "lease expired" },
  running: { tone: "good", label: "running" },
  waiting: { tone: "", label: "waiting" },
  delayed: { tone: "", label: "delayed" },
};

// The chat does not show delayed jobs.
const JobId = ({ room, job }) =>
  job.due_at
    ? job.id
    : html`<a href="#/${room.id}/${job.position}/${job.message}" title="Show in the chat">${job.id}</a>`;

function JobRow({ room, job, asOf, act }) {
  const { tone, label } = STATES[job.state];
  const age = formatDuration(Math.max(0, asOf - (job.retried_at ?? Math.max(job.stored_at, job.due_at ?? 0))));
  const target = { job: job.id, position: job.position };
  const cancel = () =>
    openDialog({
      title: "Cancel this job?",
      body: html`<p>The job and its attachment are deleted for everyone. If the job is running, it is interrupted.</p>`,
      dismiss: "Keep the job",
      submit: "Delete the job",
      danger: true,
      action: () => act("cancel", target),
    });
  return html`
    <tr>
      <td><${Badge} tone=${tone}>${label}<//></td>
      <td class="job">
        <code title=${job.text}><bdi>${job.text || "(empty)"}</bdi></code>
        ${job.worker && html`<small>on <bdi>${job.worker}</bdi></small>`}
        ${job.progress && html`<small>Progress: <bdi>${job.progress}</bdi></small>`}
        ${job.error && html`<small><bdi>${job.error}</bdi></small>`}
        ${job.retried_at && html`<small>Retried ${age} ago${job.state === "failed" && ", and failed again"}</small>`}
        ${job.state === "delayed" && html`<small>Due ${formatDateTime(job.due_at)}</small>`}
        <small class="id"><${JobId} room=${room} job=${job} /></small>
      </td>
      <td class="age">${job.state === "delayed" ? "–" : age}</td>
      <td>${plural(job.attempts, "attempt")}</td>
      <td class="sender" title=${job.handle}><span>${job.handle}</span></td>
      <td class="buttons">
        ${job.may_retry && html`<button class="quiet" onClick=${() => act("retry", target).catch(showFailure)}>Retry</button>`}
        ${job.may_cancel && html`<button class="quiet" onClick=${cancel}>Cancel</button>`}
      </td>
    </tr>`;
}

/** `act` gets "retry" or "cancel", and the job's `id` and `position`. */
export const JobTable = ({ jobs, ...props }) =>
  jobs.length > 0 &&
  html`
  <${Table} label="Unfinished jobs" columns=${["State", "Job", "Age", "Attempts", "From", html`<span class="sr-only">Actions</span>`]}>
    ${jobs.map((job) => html`<${JobRow} key=${job.id} job=${job} ...${props} />`)}
  <//>`;

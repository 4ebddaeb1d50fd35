// A message in the outbox: where it stands, and what the user can do about it.
import { useContext } from "preact/hooks";
import { canResume } from "../common/api.js";
import { Avatar, html, Icon, Online, Stopped } from "../common/components.js";
import { discard, isBlocked, isHandedOver, isSafe, isUnsent, retry } from "./outbox.js";

/** Say what an unsent entry is waiting for. */
export function useProgress(entry) {
  const online = useContext(Online);
  const stopped = useContext(Stopped);
  if (!entry || entry.error || entry.failure) return null;
  if (entry.position) return "Sent";
  if (stopped && isHandedOver(entry) && !isBlocked(entry)) return "Will be sent when unibus ui runs again";
  if (stopped && !isHandedOver(entry) && !canResume) return "Not sent: this tab cannot reconnect";
  const waiting = online ? "Sending…" : "Waiting for the connection";
  const isAtRisk = !isSafe(entry) && (entry.file || !online); // any text is unsafe for a moment
  return `${isBlocked(entry) ? "Waiting for the message above" : waiting}${isAtRisk ? " · Keep this page open" : ""}`;
}

const Rejection = ({ entry }) => html`
  <div class="row notice bad" role="alert">
    <span>Not sent: ${entry.error}</span>
    <button class="quiet" onClick=${() => retry(entry)}>Retry</button>
    <button class="quiet" onClick=${() => discard(entry)}>Discard</button>
  </div>`;

const Failure = ({ entry }) => html`
  <div class="row notice bad" role="alert">
    <span>${entry.failure}</span>
    <button class="quiet" onClick=${() => discard(entry)}>Dismiss</button>
  </div>`;

/** Outside its room, it has the room's `label`. */
export function PendingMessage({ entry, state, label }) {
  const online = useContext(Online);
  const progress = useProgress(entry);
  const isUploading = entry.name && online && isUnsent(entry) && !isBlocked(entry);
  return html`
    <div class="message pending" tabindex="-1">
      <${Avatar} handle=${state.me.handle} />
      <div class="byline">
        <strong>${state.me.handle}</strong>
        ${label && html`<a class="origin" href="#/${entry.room}">in <bdi>${label}</bdi></a>`}
        <small>${progress}</small>
      </div>
      <p class="plain">${entry.text}</p>
      ${entry.name && html`<p class="plain"><${Icon} icon="file" /> ${entry.name}</p>`}
      ${isUploading && html`<progress aria-label="Uploading" value=${entry.blob ? 1 : (state.transfers[entry.id] ?? 0)} />`}
      ${entry.error && html`<${Rejection} entry=${entry} />`}
      ${entry.failure && html`<${Failure} entry=${entry} />`}
    </div>`;
}

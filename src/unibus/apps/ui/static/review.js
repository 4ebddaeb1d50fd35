// What is left to do after a user or devices were revoked.
import { html } from "./components.js";
import { capitalize } from "./format.js";

function RoomOutcome({ room: { name, status, error, added, ownerless }, actor, readOnly }) {
  const outcome = { rotated: "has a new key.", "read-only": readOnly, failed: "needs a new key:" }[status];
  return html`
    <p class=${status === "rotated" && !added.length ? "" : "notice warn"}>
      <strong>${name}</strong> ${outcome} ${error}
      ${added.length > 0 && ` Review ${added.join(", ")}, whom ${actor} added or gave a role.`}
      ${ownerless && " No owner is left."}
    </p>`;
}

/** Show the library's `Revocation`. `actor` names who was revoked, and `readOnly` is said of rooms that were skipped. */
export const Review = ({ revocation: { rooms, errors, added }, actor, readOnly }) => html`
  ${errors.map((error) => html`<p class="notice bad">${capitalize(error)}</p>`)}
  ${added.length > 0 && html`<p class="notice warn">Review ${added.join(", ")}, whom ${actor} may have added to the bus.</p>`}
  ${rooms.map((room) => html`<${RoomOutcome} room=${room} actor=${actor} readOnly=${readOnly} />`)}`;

export const DeviceReview = ({ revocation }) => html`
  <${Review} revocation=${revocation} actor="a revoked device" readOnly="gets a new key before its next message." />`;

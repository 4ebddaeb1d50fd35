// A room's name in a list, with what tells it from its namesakes.
import { html } from "../common/components.js";

const ID_CHARS = 8; // as in a room's label

/** Whether this is a direct room that either user has left. The two can then have a new one with the same name. */
export const hasEnded = (room) => room.direct && (room.abandoned || !room.role);

/** Follows a room's name. It is apart from the name, so that it stays visible where a long name is cut off. */
export const RoomNote = ({ id, hasNamesake, isEnded }) =>
  (hasNamesake || isEnded) &&
  html`<small class="room-note">${hasNamesake && ` (${id.slice(0, ID_CHARS)})`}${isEnded && " ended"}</small>`;

// A room's chat: timeline, composer, file drop and search.
import { useCallback, useEffect, useState } from "preact/hooks";
import { post, useResource } from "../common/api.js";
import { Empty, html, Icon, IconButton, Panel, useWindowEvent } from "../common/components.js";
import { Abandoned } from "../rooms/direct.js";
import { RoomHeader } from "../rooms/header.js";
import { RoomDetails } from "../rooms/room.js";
import { Composer } from "./composer.js";
import { useDraftFiles, useReplyTarget } from "./drafts.js";
import { send } from "./outbox.js";
import { Search } from "./search.js";
import { useItemStates, useMessageStore } from "./store.js";
import { Timeline } from "./timeline.js";

const PANEL_COVERS_TIMELINE = matchMedia("(width < 1100px)"); // as in styles/narrow.css

function readOnlyReason(state, room) {
  if (!room.role) return "You are no longer a member of this room. You cannot read new messages.";
  if (room.archived) return "This room is archived. Its history stays readable.";
  if (room.abandoned) return html`<${Abandoned} state=${state} handle=${room.name.slice(1)} />`;
  return room.role === "reader" && "You can read this room. Ask an owner if you need to write.";
}

/** `target` is the message that a notification leads to. */
export function Chat({ state, room, target, topic, onView }) {
  const store = useMessageStore(room, target);
  const states = useItemStates(state, room, store);
  const [panel, setPanel] = useState();
  const [reply, setReply] = useReplyTarget(room.id, store, !state.error);
  const [files, setFiles] = useDraftFiles(room.id);
  const [dragging, setDragging] = useState(false);
  const changes = useResource(`rooms/${room.id}/changes`, `${room.head} ${state.directory} ${!state.error}`);
  const readOnly = readOnlyReason(state, room);
  const toggle = (name) => ({ "aria-expanded": panel === name, onClick: () => setPanel(panel === name ? null : name) });

  function onSend(content, parent = reply) {
    send(room.id, { ...content, reply_to: parent && { id: parent.id, near: parent.position } });
    setReply(null);
    store.follow();
  }
  function onDrag(event) {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    setDragging(event.type === "dragover" && !readOnly);
    if (event.type === "drop" && !readOnly) setFiles([...files, ...event.dataTransfer.files]);
  }
  const onReveal = useCallback(
    (message) => {
      if (PANEL_COVERS_TIMELINE.matches) setPanel(null);
      store.reveal(message);
    },
    [store],
  );
  useEffect(() => {
    if (!target || store.target?.id !== target.id) return;
    // A link to a folded message opens the card of its series too.
    const linked = store.get(target.id);
    const card = store.cards.find((message) => message.item === linked?.item);
    for (const { position } of new Set([linked, card].filter(Boolean)))
      post(`rooms/${room.id}/read`, { position, only: true }).catch(console.warn);
    const hasNavigated = location.hash.split("/")[3] !== target.id; // the event for a navigation comes later
    // Otherwise a reload or a restart would return to this message, instead of showing what is unread.
    if (!hasNavigated) location.replace(`#/${room.id}`);
  });
  useWindowEvent("keydown", (event) => {
    if (event.code === "KeyF" && event.shiftKey && (event.ctrlKey || event.metaKey)) setPanel("Search");
  });

  return html`
    <div class="chat" onDragOver=${onDrag} onDragLeave=${onDrag} onDrop=${onDrag}>
      <div class="conversation">
        <${RoomHeader} room=${room} topic=${topic} view="Chat" onView=${onView}>
          <${IconButton} icon="search" label="Search" ...${toggle("Search")} />
          <${IconButton} icon="users" label="Room details" ...${toggle("Room details")} />
        <//>
        <${Timeline} key=${room.timeline} state=${state} room=${room} changes=${changes.data ?? []}
          store=${store} states=${states} onReply=${!readOnly && setReply} onReveal=${onReveal} />
        ${
          readOnly
            ? html`<p class="row notice ${room.role ? "" : "warn"}" role="status"><${Icon} icon="lock" />${readOnly}</p>`
            : html`<${Composer} room=${room} store=${store} reply=${reply} setReply=${setReply} onSend=${onSend}
                questions=${states} files=${files} setFiles=${setFiles} />`
        }
        ${dragging && html`<div class="drop"><${Empty} icon="paperclip" title="Drop to attach" /></div>`}
      </div>
      ${
        panel &&
        room.role &&
        html`
        <${Panel} key=${panel} title=${panel} onClose=${() => setPanel(null)}>
          <${panel === "Search" ? Search : RoomDetails} state=${state} room=${room} topic=${topic}
            store=${store} onReveal=${onReveal} />
        <//>`
      }
    </div>`;
}

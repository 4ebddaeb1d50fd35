// A room's screen: timeline, composer, file drop and search.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, useResource } from "./api.js";
import { Empty, Header, html, Icon, IconButton, Loaded, Panel, useWindowEvent } from "./components.js";
import { plural } from "./format.js";
import { isDeleted, Message } from "./message.js";
import { send } from "./outbox.js";
import { RoomDetails } from "./room.js";
import { Timeline } from "./timeline.js";

function Composer({ room, reply, setReply, onSend, onFiles }) {
  const key = `draft:${room.id}`;
  const [text, setText] = useState(sessionStorage.getItem(key) ?? "");
  const input = useRef();
  const picker = useRef();
  useLayoutEffect(() => sessionStorage.setItem(key, text), [text]);
  useLayoutEffect(() => input.current.focus(), [reply]);

  function submit() {
    if (text.trim()) onSend({ text });
    setText("");
  }
  function onKeyDown(event) {
    if (event.isComposing || event.shiftKey || event.altKey) return;
    if (event.key === "Enter") submit();
    else if (event.key === "Escape") setReply(null);
    else if (event.key === "ArrowUp" && !text && room.last_id)
      get(`rooms/${room.id}/messages/${room.last_id}`).then(setReply);
    else return;
    event.preventDefault();
  }
  function onPick({ target }) {
    onFiles(target.files);
    target.value = "";
  }
  return html`
    <div class="card composer">
      ${
        reply &&
        html`
        <div class="row replying">
          <${Icon} icon="reply" /><span class="grow">Replying to <b>${reply.handle}</b>: ${reply.summary}</span>
          <${IconButton} icon="x" label="Cancel reply" onClick=${() => setReply(null)} />
        </div>`
      }
      <div class="row">
        <input type="file" multiple hidden ref=${picker} onChange=${onPick} />
        <${IconButton} icon="paperclip" label="Attach files" onClick=${() => picker.current.click()} />
        <textarea ref=${input} aria-label="Message" placeholder="Message ${room.name}" rows=${text.split("\n").length}
          value=${text} onInput=${(event) => setText(event.target.value)} onKeyDown=${onKeyDown} />
        <${IconButton} kind="primary" icon="send-horizontal" label="Send" disabled=${!text.trim()} onClick=${submit} />
      </div>
    </div>`;
}

function Results({ state, room, query, before = "" }) {
  const resource = useResource(`rooms/${room.id}/search?${new URLSearchParams({ query, before })}`);
  const [expanded, setExpanded] = useState(false);
  const older = (next) =>
    expanded
      ? html`<${Results} state=${state} room=${room} query=${query} before=${next} />`
      : html`<button class="quiet older" onClick=${() => setExpanded(true)}>Search older messages</button>`;
  return html`
    <${Loaded} resource=${resource}>${({ messages, searched, next }) => html`
      <p role="status"><small>${plural(messages.length, "result")} in ${plural(searched, "message")}</small></p>
      ${messages
        .filter((message) => !isDeleted(room.deleted, message))
        .map(
          (message) =>
            html`<${Message} room=${room.id} message=${message} deleted=${room.deleted} transfers=${state.transfers} dated />`,
        )}
      ${next && older(next)}`}
    <//>`;
}

function Search(props) {
  const [query, setQuery] = useState("");
  return html`
    <input aria-label="Search for" placeholder="Type and press Enter"
      onKeyDown=${(event) => event.key === "Enter" && setQuery(event.target.value.trim())} />
    ${
      query
        ? html`<${Results} key=${query} query=${query} ...${props} />`
        : html`<${Empty} icon="search" title="Search this room"><p>Search runs on your computer. The server never sees your words.</p><//>`
    }`;
}

function readOnlyReason(room) {
  if (!room.role) return "You are no longer a member of this room. You cannot read new messages.";
  if (room.archived) return "This room is archived. Its history stays readable.";
  return room.role === "reader" && "You can read this room. Ask an owner if you need to write.";
}

export function Chat({ state, room }) {
  const [panel, setPanel] = useState();
  const [replyTarget, setReply] = useState();
  const reply = replyTarget && !isDeleted(room.deleted, replyTarget) ? replyTarget : null;
  const [following, setFollowing] = useState(true);
  const [dragging, setDragging] = useState(false);
  const changes = useResource(`rooms/${room.id}/changes`, `${room.head} ${state.directory} ${!state.error}`);
  const topic = useResource(`rooms/${room.id}/topic`, `${room.head} ${!state.error}`).data;
  const readOnly = readOnlyReason(room);
  const toggle = (name) => ({ "aria-expanded": panel === name, onClick: () => setPanel(panel === name ? null : name) });

  function onSend(content) {
    send(room.id, { ...content, reply_to: reply && { id: reply.id, near: reply.position } });
    setReply(null);
    setFollowing(true);
  }
  function onFiles(files) {
    for (const file of files) onSend({ file, name: file.name });
  }
  function onDrag(event) {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    setDragging(event.type === "dragover" && !readOnly);
    if (event.type === "drop" && !readOnly) onFiles(event.dataTransfer.files);
  }
  useWindowEvent("keydown", (event) => {
    if (event.code === "KeyF" && event.shiftKey && (event.ctrlKey || event.metaKey)) setPanel("Search");
  });

  return html`
    <div class="chat" onDragOver=${onDrag} onDragLeave=${onDrag} onDrop=${onDrag}>
      <div class="conversation">
        <${Header} title=${room.label} subtitle="${plural(room.members, "member")} · End-to-end encrypted${topic ? ` · ${topic}` : ""}">
          ${
            room.role &&
            html`
            <${IconButton} icon="search" label="Search" ...${toggle("Search")} />
            <${IconButton} icon="users" label="Room details" ...${toggle("Room details")} />`
          }
        <//>
        <${Timeline} key=${room.timeline} state=${state} room=${room} changes=${changes.data ?? []}
          onReply=${!readOnly && setReply}
          following=${following} setFollowing=${setFollowing} />
        ${
          readOnly
            ? html`<p class="row notice ${room.role ? "" : "warn"}" role="status"><${Icon} icon="lock" />${readOnly}</p>`
            : html`<${Composer} room=${room} reply=${reply} setReply=${setReply} onSend=${onSend} onFiles=${onFiles} />`
        }
        ${dragging && html`<div class="drop"><${Empty} icon="paperclip" title="Drop to encrypt and send" /></div>`}
      </div>
      ${
        panel &&
        room.role &&
        html`
        <${Panel} key=${panel} title=${panel} onClose=${() => setPanel(null)}>
          <${panel === "Search" ? Search : RoomDetails} state=${state} room=${room} topic=${topic} />
        <//>`
      }
    </div>`;
}

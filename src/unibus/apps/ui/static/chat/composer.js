// The box in which the user writes. Its draft lasts as long as the tab.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { html, Icon, IconButton } from "../components.js";

export function Composer({ room, store, reply, setReply, onSend, onFiles }) {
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
    else if (event.key === "ArrowUp" && !text && !store.hasNewer) setReply(store.messages.at(-1));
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

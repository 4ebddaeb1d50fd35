// One message: its quote, alert header, body and attachment.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { request, useResource } from "./api.js";
import { Avatar, Badge, ErrorText, html, Icon, IconButton, useSeen } from "./components.js";
import { formatDateTime, formatSize, formatTime } from "./format.js";
import { discard, enqueue } from "./outbox.js";

const PRIORITIES = {
  1: ["Minimal", ""],
  2: ["Low", ""],
  3: ["Normal", "info"],
  4: ["High", "warn"],
  5: ["Urgent", "bad"],
};

function Quote({ room, id, near }) {
  const element = useRef();
  const { data, error } = useResource(useSeen(element) && `rooms/${room}/messages/${id}?near=${near}`);
  const reveal = () => document.getElementById(`message-${id}`)?.focus();
  return html`
    <button class="quote" ref=${element} onClick=${reveal}>
      <${Icon} icon="reply" /><strong>${data?.handle}</strong>
      <span class="grow">${error ? "The original message is not available" : (data?.summary ?? "Loading…")}</span>
    </button>`;
}

function Attachment({ room, file, progress }) {
  const element = useRef();
  const seen = useSeen(element);
  const [preview, setPreview] = useState();
  const [error, setError] = useState();
  const load = async (query = "") =>
    URL.createObjectURL(await (await request(`rooms/${room}/files/${file.id}${query}`)).blob());
  useEffect(() => {
    if (!seen || !file.preview) return;
    const loading = load("?preview").catch(setError);
    loading.then(setPreview);
    return () => loading.then(URL.revokeObjectURL);
  }, [seen]);
  const onError = () => setError(new Error("this file is not a valid image"));
  const image = html`<img src=${preview} alt="Preview of ${file.name}" onError=${onError} />`;
  async function download() {
    setError(null);
    const href = await load();
    Object.assign(document.createElement("a"), { href, download: file.name }).click();
    URL.revokeObjectURL(href);
  }
  return html`
    <div class="card attachment" ref=${element}>
      ${file.preview && !error && html`<div class="preview">${preview && image}</div>`}
      <div class="row">
        <${Icon} icon="file" />
        <div class="grow"><strong>${file.name}</strong><small>${formatSize(file.size)}</small></div>
        <${IconButton} icon="download" label="Download ${file.name}" onClick=${() => download().catch(setError)} />
      </div>
      ${progress !== undefined && !file.preview && html`<progress aria-label="Downloading" value=${progress} />`}
      <${ErrorText} error=${error} />
    </div>`;
}

function Body({ message }) {
  // The only HTML that the page inserts. The local server sanitises it: see rendering.py.
  const body = html`<div class="prose" dangerouslySetInnerHTML=${{ __html: message.html }} />`;
  if (!message.alert) return body;
  const { title, priority, tags } = message.alert;
  const [label, tone] = PRIORITIES[priority];
  return html`
    <div class="card alert ${tone}">
      <div class="row"><${Icon} icon="bell" /><strong>${title}</strong><${Badge} tone=${tone}>${label}<//></div>
      ${body}
      ${tags.map((tag) => html`<${Badge}>${tag}<//> `)}
    </div>`;
}

export function Message({ room, message, continued, onReply, transfers, dated }) {
  const progress = transfers[message.attachment?.id];
  return useMemo(
    () => html`
    <div class="message ${continued ? "continued" : ""}" id=${dated ? null : `message-${message.id}`} tabindex="-1">
      ${!continued && html`<${Avatar} handle=${message.handle} />`}
      <div class=${continued ? "sr-only" : "byline"}>
        <strong>${message.handle}</strong>
        ${message.revoked && html`<${Badge} tone="bad">Revoked<//>`}
        <small>${(dated ? formatDateTime : formatTime)(message.at)}</small>
      </div>
      ${message.reply_to && html`<${Quote} room=${room} ...${message.reply_to} />`}
      <${Body} message=${message} />
      ${message.attachment && html`<${Attachment} room=${room} file=${message.attachment} progress=${progress} />`}
      ${message.mine && html`<span class="sent" role="img" aria-label="Sent" title="Sent"><${Icon} icon="check" /></span>`}
      ${onReply && html`<${IconButton} kind="reply" icon="reply" label="Reply" onClick=${() => onReply(message)} />`}
    </div>`,
    [message, continued, onReply, progress],
  );
}

export const PendingMessage = ({ entry, state }) => html`
  <div class="message pending">
    <${Avatar} handle=${state.me.handle} />
    <div class="byline"><strong>${state.me.handle}</strong><small>${!entry.error && (entry.position ? "Sent" : "Sending…")}</small></div>
    <p class="plain">${entry.text ?? entry.name}</p>
    ${entry.file && !entry.error && html`<progress aria-label="Uploading" value=${entry.blob ? 1 : (state.transfers[entry.id] ?? 0)} />`}
    ${
      entry.error &&
      html`
      <div class="row notice bad" role="alert">
        <span>Not sent: ${entry.error}</span>
        <button class="quiet" onClick=${() => enqueue(entry)}>Retry</button>
        <button class="quiet" onClick=${() => discard(entry)}>Discard</button>
      </div>`
    }
  </div>`;

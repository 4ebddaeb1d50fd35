// One message: its quote, alert header, body and attachment.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { get, post, request } from "../api.js";
import { Avatar, Badge, ErrorText, html, Icon, IconButton, openDialog, useSeen } from "../components.js";
import { formatDateTime, formatSize, formatTime, plural } from "../format.js";
import { discard, isBlocked, retry } from "./outbox.js";

const PRIORITIES = {
  1: ["Minimal", ""],
  2: ["Low", ""],
  3: ["Normal", "info"],
  4: ["High", "warn"],
  5: ["Urgent", "bad"],
};

async function confirmDelete(room, message) {
  // If this fails, the deletion itself will say why.
  const messages = await get(`rooms/${room}/frames/${message.position}`).catch(() => 1);
  openDialog({
    title: "Delete this message?",
    body: html`
      <blockquote>${message.summary}</blockquote>
      <p>It is deleted for everyone${message.attachment && ", with the file if its sender uploaded it"}. Earlier backups
        and copies that members have made remain, so change any secret that it contains.</p>
      ${
        messages > 1 &&
        html`
        <p>Its ciphertext stays on the server, because it was sent and stored together with other messages.</p>
        <label><input type="checkbox" name="all" />Also delete ${plural(messages - 1, "other message")}, and erase the ciphertext</label>`
      }`,
    submit: "Delete",
    danger: true,
    action: ({ all }) =>
      post(`rooms/${room}/messages/${message.id}/delete`, { near: message.position, whole_frame: Boolean(all) }),
  });
}

const QUOTE_STATES = {
  loading: "Loading…",
  distant: "Find the original message",
  missing: "The original message is not available",
};

/** The message that a reply refers to. Without a hint, finding it can mean reading the whole room, so that takes a click. */
function Quote({ store, quoted, id, near, hinted, onReveal }) {
  const element = useRef();
  const seen = useSeen(element);
  const [status, setStatus] = useState("loading");
  useEffect(() => {
    if (seen && !quoted) store.find(id, near).catch(() => setStatus(hinted ? "missing" : "distant"));
  }, [seen, quoted]);

  async function reveal() {
    setStatus("loading");
    try {
      onReveal(quoted ?? (await store.find(id, near, true)));
    } catch {
      setStatus("missing");
    }
  }
  return html`
    <button class="quote" ref=${element} onClick=${reveal}>
      <${Icon} icon="reply" /><strong>${quoted?.handle}</strong>
      <span class="grow">${quoted?.summary ?? QUOTE_STATES[status]}</span>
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

export function Message({ room, store, message, continued, onReply, onReveal, canDelete, transfers, dated }) {
  const quoted = store.get(message.reply_to?.id);
  const revealed = !dated && store.target?.id === message.id;
  const progress = transfers[message.attachment?.id];
  return useMemo(
    () => html`
    <div class="message ${continued ? "continued" : ""} ${revealed ? "revealed" : ""}" data-id=${message.id} tabindex="-1">
      ${!continued && html`<${Avatar} handle=${message.handle} />`}
      <div class=${continued ? "sr-only" : "byline"}>
        <strong>${message.handle}</strong>
        ${message.revoked && html`<${Badge} tone="bad">Revoked<//>`}
        <small>${(dated ? formatDateTime : formatTime)(message.at)}</small>
      </div>
      ${message.reply_to && html`<${Quote} store=${store} quoted=${quoted} onReveal=${onReveal} ...${message.reply_to} />`}
      <${Body} message=${message} />
      ${message.attachment && html`<${Attachment} room=${room} file=${message.attachment} progress=${progress} />`}
      ${message.mine && html`<span class="sent" role="img" aria-label="Sent" title="Sent"><${Icon} icon="check" /></span>`}
      ${onReply && html`<${IconButton} kind="reply" icon="reply" label="Reply" onClick=${() => onReply(message)} />`}
      ${canDelete && html`<${IconButton} kind="reply delete" icon="trash" label="Delete" onClick=${() => confirmDelete(room, message)} />`}
    </div>`,
    [message, quoted, revealed, continued, onReply, canDelete, progress],
  );
}

function pendingStatus(entry) {
  if (entry.error) return null;
  if (entry.position) return "Sent";
  return isBlocked(entry) ? "Waiting for the message above" : "Sending…";
}

export const PendingMessage = ({ entry, state }) => html`
  <div class="message pending">
    <${Avatar} handle=${state.me.handle} />
    <div class="byline"><strong>${state.me.handle}</strong><small>${pendingStatus(entry)}</small></div>
    <p class="plain">${entry.text ?? entry.name}</p>
    ${entry.file && !entry.error && html`<progress aria-label="Uploading" value=${entry.blob ? 1 : (state.transfers[entry.id] ?? 0)} />`}
    ${
      entry.error &&
      html`
      <div class="row notice bad" role="alert">
        <span>Not sent: ${entry.error}</span>
        <button class="quiet" onClick=${() => retry(entry)}>Retry</button>
        <button class="quiet" onClick=${() => discard(entry)}>Discard</button>
      </div>`
    }
  </div>`;

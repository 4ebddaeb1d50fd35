// The scrolling list of messages. The page pulls new messages at its own pace, so a busy room cannot flood it.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { get, post, sleep } from "./api.js";
import { ErrorText, html, Icon, Loading, useWindowEvent } from "./components.js";
import { comparePositions, formatDay, formatTime } from "./format.js";
import { isDeleted, Message, PendingMessage } from "./message.js";
import { discard, useOutbox } from "./outbox.js";

const MAX_LIVE_MESSAGES = 200;
const GROUP_SECONDS = 300;
const PAUSE_MS_PER_MESSAGE = 10;
const RETRY_MS = 2000;

function appendPage(current, page) {
  if (!page.continues) return page;
  const messages = [...current.messages, ...page.messages];
  return { messages: messages.slice(-MAX_LIVE_MESSAGES), more: current.more || messages.length > MAX_LIVE_MESSAGES };
}

function useMessages(room, following) {
  const [page, setPage] = useState();
  const [error, setError] = useState();
  const [pulling, setPulling] = useState(false);
  const [loadingOlder, setLoadingOlder] = useState(false);
  const last = page?.messages.at(-1)?.position ?? "0.0";
  const behind = room.loaded && (!page || comparePositions(last, room.last) < 0);

  async function pull() {
    setPulling(true);
    try {
      const next = await get(`rooms/${room.id}/messages?after=${last}`);
      setPage((current) => appendPage(current, next));
      setError(null);
      await sleep(next.messages.length * PAUSE_MS_PER_MESSAGE);
    } catch (failure) {
      setError(failure);
      await sleep(RETRY_MS);
    }
    setPulling(false);
  }
  useLayoutEffect(() => {
    if (behind && following && !pulling) pull();
  });

  async function loadOlder() {
    if (loadingOlder || !page?.more) return;
    const [first] = page.messages;
    setLoadingOlder(true);
    try {
      const { messages, more } = await get(`rooms/${room.id}/messages?before=${first.position}`);
      setPage((current) =>
        current.messages[0] === first ? { messages: [...messages, ...current.messages], more } : current,
      );
      setError(null);
    } catch (failure) {
      setError(failure);
    }
    setLoadingOlder(false);
  }
  return { page, last, behind, error, loadOlder, loadingOlder };
}

/** Merge room changes into the messages by time, from the end so that a postdated message cannot bury later ones. */
function interleave({ messages, more }, changes) {
  const remaining = [...changes];
  const items = [];
  for (const message of messages.toReversed()) {
    while (remaining.at(-1)?.at > message.at) items.unshift(remaining.pop());
    items.unshift(message);
  }
  return more ? items : [...remaining, ...items];
}

function Item({ item, previous, firstUnread, ...props }) {
  const day = (entry) => new Date(entry.at * 1000).toDateString();
  const newDay = !previous || day(previous) !== day(item);
  const continued = !newDay && !firstUnread && previous.sender === item.sender && item.at - previous.at < GROUP_SECONDS;
  return html`
    ${newDay && html`<div class="divider">${formatDay(item.at)}</div>`}
    ${firstUnread && html`<div class="divider new">New</div>`}
    ${
      item.position
        ? html`<${Message} message=${item} continued=${continued} ...${props} />`
        : html`<div class="change"><${Icon} icon="key-round" /><span>${item.text} · ${formatTime(item.at)}</span></div>`
    }`;
}

/** Stay at the bottom while following; otherwise keep the view still when older messages are inserted. */
function useScrollAnchor(scroller, following, first) {
  const fromBottom = following ? 0 : scroller.current.scrollHeight - scroller.current.scrollTop;
  useLayoutEffect(() => {
    if (!following) scroller.current.scrollTop = scroller.current.scrollHeight - fromBottom;
  }, [first]);
  useLayoutEffect(() => {
    if (!following) return;
    const element = scroller.current;
    const observer = new ResizeObserver(() => element.scrollTo(0, element.scrollHeight));
    observer.observe(element);
    observer.observe(element.firstChild);
    return () => observer.disconnect();
  }, [following]);
}

export function Timeline({ state, room, changes, onReply, following, setFollowing }) {
  const scroller = useRef();
  const scrollTop = useRef(0);
  const [focused, setFocused] = useState(document.hasFocus());
  const [readAtOpen] = useState(room.unread > 0 && room.read);
  const { page, last, behind, error, loadOlder, loadingOlder } = useMessages(room, following);
  const outbox = useOutbox(room.id);
  const arrived = (entry) =>
    page?.messages.some((message) => message.draft === entry.id) ||
    (entry.position && comparePositions(entry.position, last) <= 0);

  useScrollAnchor(scroller, following, page?.messages[0]);
  useWindowEvent("focus", () => setFocused(true));
  useWindowEvent("blur", () => setFocused(false));
  useEffect(() => outbox.filter(arrived).forEach(discard));
  useEffect(() => {
    if (page && focused && !state.stopped) post(`rooms/${room.id}/read`, { position: last });
  }, [last, focused]);

  function onScroll({ target }) {
    if (target.scrollHeight - target.scrollTop - target.clientHeight < 8) setFollowing(true);
    else if (target.scrollTop < scrollTop.current) setFollowing(false);
    if (target.scrollTop < Math.min(300, scrollTop.current)) loadOlder();
    scrollTop.current = target.scrollTop;
  }

  const shown = page?.messages.filter((message) => !isDeleted(room.deleted, message));
  const items = page ? interleave({ ...page, messages: shown }, changes) : [];
  const firstUnread =
    readAtOpen && shown?.find((message) => !message.mine && comparePositions(message.position, readAtOpen) > 0);
  return html`
    <div class="timeline" role="log" aria-label="Messages" tabindex="0" ref=${scroller} onScroll=${onScroll}>
      <div>
        ${!page && !room.error && html`<${Loading} />`}
        ${page?.more && html`<button class="quiet older" aria-busy=${loadingOlder} onClick=${loadOlder}>Load older messages</button>`}
        ${
          page &&
          !page.more &&
          html`
          <div class="intro">
            <span class="emblem"><${Icon} icon="lock" /></span>
            <h2>Welcome to ${room.name}</h2>
            <p>Only the members of this room can read its messages and files.</p>
          </div>`
        }
        ${items.map(
          (item, index) => html`
          <${Item} key=${item.position ?? `change-${item.sequence}`} item=${item} previous=${items[index - 1]} room=${room.id}
            firstUnread=${item === firstUnread} onReply=${onReply} deleted=${room.deleted}
            canDelete=${room.role === "owner" || (room.role && item.mine)} transfers=${state.transfers} />`,
        )}
        ${outbox.filter((entry) => !arrived(entry)).map((entry) => html`<${PendingMessage} key=${entry.id} entry=${entry} state=${state} />`)}
      </div>
    </div>
    <${ErrorText} error=${error ?? (room.error && { message: room.error })} />
    ${
      !following &&
      html`
      <button class="jump" onClick=${() => setFollowing(true)}>
        <${Icon} icon="arrow-down" />${behind ? "New messages" : "Jump to latest"}
      </button>`
    }`;
}

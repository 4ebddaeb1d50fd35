// Building blocks that every screen uses.
import htm from "htm";
import { Component, createContext, h, render } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { getBlob } from "./api.js";
import { closeOnBack } from "./back.js";
import { capitalize, formatUnread, toName } from "./format.js";

const RETRY_MS = 2000;

export const html = htm.bind(h);

/**
 * Return a component that is drawn again only when one of its props changes. `useMemo` around markup does the same, but
 * the markup keeps the tree in which it was first drawn, so a list that changes all the time would leak memory.
 */
export const memo = (View) =>
  class extends Component {
    shouldComponentUpdate(next) {
      return Object.keys({ ...this.props, ...next }).some((name) => this.props[name] !== next[name]);
    }

    render() {
      return h(View, this.props);
    }
  };

export const isTouch = () => matchMedia("(pointer: coarse)").matches;

export const Icon = ({ icon }) => html`<span class="icon" aria-hidden="true" data-icon=${icon} />`;

export const IconButton = ({ icon, label, kind = "", ...props }) => html`
  <button type="button" class="icon-button ${kind}" aria-label=${label} title=${label} ...${props}>
    <${Icon} icon=${icon} />
  </button>`;

export function Avatar({ handle }) {
  const hue = [...handle].reduce((sum, letter) => (sum * 41 + letter.charCodeAt(0)) % 360, 0);
  return html`<span class="avatar" aria-hidden="true" style=${{ "--hue": `${hue}` }}>${handle[0]}</span>`;
}

export const Badge = ({ tone = "", children }) => html`<span class="badge ${tone}">${children}</span>`;
export const Loading = () => html`<div class="empty" role="status"><p aria-busy="true">Loading…</p></div>`;
export const ErrorText = ({ error }) =>
  error && html`<p class="notice bad" role="alert">${capitalize(error.message)}</p>`;

export const Empty = ({ icon, title, children }) => html`
  <div class="empty"><span class="emblem"><${Icon} icon=${icon} /></span><h2>${title}</h2>${children}</div>`;

/** Show the loading or error state of a `useResource` result, or call the child with its data. */
export function Loaded({ resource: { data, error, reload }, children }) {
  if (!error) return data ? children(data) : html`<${Loading} />`;
  return html`
    <${Empty} icon="cloud-off" title="Could not load this">
      <p role="alert">${capitalize(error.message)}</p>
      <button class="quiet" onClick=${reload}>Try again</button>
    <//>`;
}

const SUMMARY_ICONS = { good: "check", bad: "bell", warn: "cloud-off" };

/** The verdict at the top of a page. */
export const Summary = ({ tone, title, detail, icon = SUMMARY_ICONS[tone] ?? "clock" }) => html`
  <div class="row notice status-summary ${tone}" role="status">
    <${Icon} icon=${icon} />
    <div><h2>${title}</h2>${detail}</div>
  </div>`;

/** Unless it is `labelled`, the text beside it must say what it counts. */
export const Count = ({ count, kind = "", meaning, labelled = false }) =>
  count > 0 &&
  html`<span class="count ${kind}" title=${meaning}>${formatUnread(count)}<span class=${labelled ? "" : "sr-only"}> ${meaning}</span></span>`;

export const SecurityDetails = ({ children }) =>
  html`<details class="security"><summary>Security details</summary>${children}</details>`;

/** A button that looks like a line of a menu. */
export const Action = ({ icon, children, ...props }) =>
  html`<button class="link" ...${props}><${Icon} icon=${icon} />${children}</button>`;

/** Whether the server and the bus can be reached. */
export const Online = createContext(true);

/** Whether this is the local page, and `unibus ui` has stopped. */
export const Stopped = createContext(false);

/** The counters and marks on the menu's button. */
export const MenuBadges = createContext(null);

const MenuButton = () => html`
  <a class="icon-button narrow-only menu" href="#/menu">
    <${Icon} icon="menu" /><span class="sr-only">Menu</span>
    ${useContext(MenuBadges)}
  </a>`;

export const Header = ({ title, subtitle, children }) => html`
  <header class="bar">
    <${MenuButton} />
    <div class="grow"><h1>${title}</h1><small>${subtitle}</small></div>
    ${children}
  </header>`;

export const Table = ({ label, columns, children }) => html`
  <div class="card table" role="region" aria-label=${label} tabindex="0">
    <table>
      <thead><tr>${columns.map((column) => html`<th scope="col">${column}</th>`)}</tr></thead>
      <tbody>${children}</tbody>
    </table>
  </div>`;

/** A drop-down list. `options` maps values to labels. */
export const Select = ({ label, hint, options, initial, ...props }) => html`
  <label>${label}
    <select ...${props}>
      ${Object.entries(options).map(
        ([value, text]) => html`<option value=${value} selected=${value === `${initial}`}>${text}</option>`,
      )}
    </select>
    ${hint && html`<small>${hint}</small>`}
  </label>`;

export const Field = ({ label, hint, ...props }) =>
  html`<label>${label}<input autocomplete="off" spellcheck=${false} ...${props} />${hint && html`<small>${hint}</small>`}</label>`;

/** A field for a handle or a device's name. These are permanent, so it shows beforehand what it will submit. */
export function NameField({ name, hint, ...props }) {
  const [typed, setTyped] = useState("");
  const value = toName(typed);
  return html`
    <${Field} ...${props} autocapitalize="none" onInput=${(event) => setTyped(event.target.value)}
      hint=${/^[\w.-]+$/.test(value) && value !== typed ? html`This becomes <strong>${value}</strong>. ${hint}` : hint} />
    <input type="hidden" name=${name} value=${value} />`;
}

/** A form that passes its values to `action`, and shows progress and errors. */
export function Form({ action, submit, dismiss = submit ? "Cancel" : "Close", danger, onCancel, children }) {
  const [status, setStatus] = useState({});
  async function onSubmit(event) {
    event.preventDefault();
    if (status.busy) return;
    setStatus({ busy: true });
    try {
      await action(Object.fromEntries(new FormData(event.target)));
      setStatus({});
    } catch (error) {
      setStatus({ error });
    }
  }
  return html`
    <form onSubmit=${onSubmit}>
      ${children}
      <div class="form-foot">
        <${ErrorText} error=${status.error} />
        <div class="form-actions">
          ${onCancel && html`<button type="button" class="quiet" onClick=${onCancel}>${dismiss}</button>`}
          ${submit && html`<button class=${danger ? "danger" : ""} aria-busy=${status.busy}>${submit}</button>`}
        </div>
      </div>
    </form>`;
}

/**
 * Open a modal form, which closes when `action` succeeds. If the user closes it instead, `onDismiss` is called.
 * Returns a function that closes it as finished.
 * @param {{title: string, body: unknown, submit?: string, dismiss?: string, danger?: boolean,
 *   action?: Function, onDismiss?: Function}} options
 */
export function openDialog({ title, body, action, onDismiss, ...form }) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  const close = () => dialog.close();
  const finish = () => dialog.close("finished");
  async function submit(values) {
    await action?.(values);
    finish();
  }
  dialog.ariaLabel = title;
  const ignoreBack = closeOnBack(close);
  dialog.onclose = () => {
    ignoreBack();
    render(null, dialog);
    dialog.remove();
    if (!dialog.returnValue) onDismiss?.();
  };
  render(
    html`<article><h2>${title}</h2><${Form} ...${form} action=${submit} onCancel=${close}>${body}<//></article>`,
    dialog,
  );
  dialog.showModal();
  return finish;
}

/** Report the failure of a control that has no place for an error. */
export const showFailure = (error) =>
  openDialog({ title: "That did not work", body: html`<${ErrorText} error=${error} />` });

/** A command to run on another machine. */
export function Command({ label, command, ...props }) {
  const [copied, setCopied] = useState(false);
  const copy = () => navigator.clipboard.writeText(command).then(() => setCopied(true));
  return html`
    <textarea class="mono" aria-label=${label} autocomplete="off" readonly rows="5" value=${command} ...${props} />
    <button type="button" onClick=${copy}><${Icon} icon=${copied ? "check" : "copy"} />${copied ? "Copied" : "Copy"}</button>`;
}

/** Short groups of characters, for a person to compare or copy by hand. */
export const Groups = ({ groups }) =>
  html`<div class="groups">${groups.map((group) => html`<span>${group} </span>`)}</div>`;

/** Download the API's `path` into a file. */
export async function saveFile(path, name) {
  const href = URL.createObjectURL(await getBlob(path));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

export const confirmDanger = (title, text, submit, action) =>
  openDialog({ title, body: html`<p>${text}</p>`, submit, action, danger: true });

/** A side panel that takes the focus, and returns it when it closes. */
export function Panel({ title, onClose, children }) {
  const panel = useRef();
  useLayoutEffect(() => {
    const opener = /** @type {HTMLElement} */ (document.activeElement);
    (panel.current.querySelector("input") ?? panel.current).focus();
    return () => opener.focus();
  }, []);
  useLayoutEffect(() => closeOnBack(onClose), []);
  return html`
    <section class="panel" aria-label=${title} tabindex="-1" ref=${panel}
      onKeyDown=${(event) => event.key === "Escape" && onClose()}>
      <header class="bar"><h2 class="grow">${title}</h2><${IconButton} icon="x" label="Close" onClick=${onClose} /></header>
      <div class="panel-body">${children}</div>
    </section>`;
}

export function useWindowEvent(name, listener) {
  const latest = useRef();
  latest.current = listener;
  useLayoutEffect(() => {
    const forward = (event) => latest.current(event);
    addEventListener(name, forward);
    return () => removeEventListener(name, forward);
  }, [name]);
}

/** Return a number that grows when a request that ended with `error` should be repeated, because an outage is over. */
export function useRetries(error) {
  const online = useContext(Online);
  const [count, setCount] = useState(0);
  useEffect(() => {
    const timer = error?.temporary && online && setTimeout(() => setCount(count + 1), RETRY_MS);
    return () => clearTimeout(timer);
  }, [error, online]);
  return count;
}

/** Return whether this tab has the focus. */
export function useFocused() {
  const [focused, setFocused] = useState(document.hasFocus());
  useWindowEvent("focus", () => setFocused(true));
  useWindowEvent("blur", () => setFocused(false));
  return focused;
}

/** Return whether the element has been scrolled into view. */
export function useSeen(element) {
  const [seen, setSeen] = useState(false);
  useEffect(() => {
    const observer = new IntersectionObserver(
      (entries) => entries.some((entry) => entry.isIntersecting) && setSeen(true),
    );
    observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return seen;
}

// Questions: their cards, and choices that are typed instead of tapped.
import { useEffect, useRef, useState } from "preact/hooks";
import { ErrorText, html, Icon, useSeen, useWindowEvent } from "../common/components.js";
import { formatMoment } from "../common/format.js";
import { Prose } from "./body.js";
import { isBlocked, send, useOutbox } from "./outbox.js";
import { useProgress } from "./pending.js";
import { normalizeReply } from "./replies.js";

const STILL_MS = 700; // longer than a double tap, and than the time to stop a finger
const MEASURE_MS = 100;
const MAX_REASON_CHARS = 500;
const STRIPS = 100; // of the tallest card, each is less than a phone's screen
const RECENT_MESSAGES = 10;
const RECENT_SECONDS = 3600;
const YES_OR_NO = [
  { text: "approve", label: "approve", kind: "primary", icon: "check" },
  { text: "deny", label: "deny", kind: "bad", icon: "x" },
];
const UNSEEN = "Part of this question has not been on your screen. Scroll through all of it first.";

/** The ids of the questions whose cards have been on the screen from start to end. */
const shownQuestions = new Set();

function describe({ approvers, deadline }, state) {
  const reason = state?.reason && html` (<bdi>${state.reason}</bdi>)`;
  const until = formatMoment(deadline);
  const descriptions = {
    open: `Waiting for ${approvers.join(" or ")} until ${until}`,
    answered: html`${state?.handle} answered <bdi>${state?.answer}</bdi>${reason}, waiting for the asker`,
    decided: html`${state?.handle} decided: <bdi>${state?.answer}</bdi>${reason}`,
    expired: "Expired without a decision",
    withdrawn: "Withdrawn",
    unconfirmed: "The asker reports an answer, which was deleted or is not in this room",
  };
  return descriptions[state?.status] ?? `Deadline: ${until}. The outcome is not loaded.`;
}

/**
 * The buttons work only once they have stood still, so that a tap that was meant for something else does nothing.
 * The first, which approves, also waits until the question is `shown`. A `reason` is sent with any other, and
 * withholds the first: "approve, but only on staging" would approve all of it.
 */
export function Choices({ room, message, choices, shown = true, reason = "" }) {
  const element = useRef();
  const last = useRef({});
  const [still, setStill] = useState(false);
  const [tappedEarly, setTappedEarly] = useState(false);
  const sending = useOutbox(room).find((entry) => entry.reply_to?.id === message.id && !entry.failure);
  const progress = useProgress(sending);
  function measure() {
    const top = element.current?.getBoundingClientRect().top;
    if (!(Math.abs(top - last.current.top) < 2)) last.current = { top, at: performance.now() };
    const isStill = performance.now() - last.current.at >= STILL_MS;
    setStill(isStill);
    return isStill;
  }
  useEffect(() => {
    const timer = setInterval(measure, MEASURE_MS);
    return () => clearInterval(timer);
  }, []);
  const isWithheld = (text) => (!shown || reason !== "") && text === choices[0].text;
  function answer(text) {
    if (sending || isWithheld(text)) return;
    const isStill = measure();
    setTappedEarly(!isStill);
    if (!isStill) return;
    last.current = {};
    const reply = reason ? `${text}, ${reason}` : text;
    send(room, { text: reply, shown, answers: true, reply_to: { id: message.id, near: message.position } });
  }
  return html`
    <div class="choices" ref=${element}>
      ${choices.map(
        ({ text, label, kind = "", icon }) => html`
        <button class="quiet ${kind}" dir="auto" aria-disabled=${!still || Boolean(sending) || isWithheld(text)}
          onClick=${() => answer(text)}>${icon && html`<${Icon} icon=${icon} />`}${label}</button>`,
      )}
      ${sending && !isBlocked(sending) && html`<small role="status">${progress}</small>`}
      ${tappedEarly && html`<small role="status">The buttons had just moved, so that tap did nothing.</small>`}
    </div>
    <${ErrorText} error=${sending && isBlocked(sending) && { message: "Not sent. See the end of the room." }} />`;
}

const isYesOrNo = ({ choices }) => choices.map(({ text }) => text).join("\n") === "approve\ndeny";

const ReasonField = ({ value, onInput }) => html`
  <input class="reason" dir="auto" maxlength=${MAX_REASON_CHARS} aria-label="Reason for denying"
    placeholder="Reason for denying (optional)" value=${value} onInput=${(event) => onInput(event.target.value)} />`;

/** Tell the composer that a question was shown. A card without buttons has no `id`. */
function useShownReport(id, shown) {
  useEffect(() => {
    if (!shown || !id) return;
    shownQuestions.add(id);
    dispatchEvent(new Event("questionshown"));
    return () => shownQuestions.delete(id);
  }, [shown, id]);
}

/** Covers its parent with invisible strips, and calls `onSeen` once each has been on the screen. */
function Strips({ onSeen }) {
  const element = useRef();
  useEffect(() => {
    const unseen = new Set(element.current.children);
    const observer = new IntersectionObserver((entries) => {
      for (const entry of entries) if (entry.isIntersecting) unseen.delete(entry.target);
      if (unseen.size === 0) onSeen();
    });
    for (const strip of unseen) observer.observe(strip);
    return () => observer.disconnect();
  }, []);
  return html`<div class="strips" ref=${element}>${Array.from({ length: STRIPS }, () => html`<div />`)}</div>`;
}

/** `state` is null if it is unknown. Without it, as in search results, the card has only the text. */
export function QuestionCard({ room, message, state, onReply }) {
  const { question } = message;
  const start = useRef();
  const end = useRef();
  const startSeen = useSeen(start);
  const endSeen = useSeen(end);
  const [middleSeen, setMiddleSeen] = useState(false); // a jump, as to the latest message, skips it
  const shown = startSeen && middleSeen && endSeen;
  const canAnswer = onReply && question.for_me && state?.status === "open";
  const [reason, setReason] = useState("");
  useShownReport(onReply && message.id, shown);
  const controls = question.choices.length
    ? html`
      <${Choices} room=${room} message=${message} choices=${isYesOrNo(question) ? YES_OR_NO : question.choices} shown=${shown} reason=${reason.trim()} />
      ${isYesOrNo(question) && html`<${ReasonField} value=${reason} onInput=${setReason} />`}
      ${endSeen && !shown && html`<p class="notice warn">${UNSEEN}</p>`}`
    : html`<div class="choices"><button class="quiet" onClick=${() => onReply(message)}>Write an answer</button></div>`;
  return html`
    <div class="card question ${state?.status ?? ""}">
      <div ref=${start} />
      <div class="text">
        <${Prose} markup=${message.html} />
        ${canAnswer && !middleSeen && html`<${Strips} onSeen=${() => setMiddleSeen(true)} />`}
      </div>
      <div ref=${end} />
      ${canAnswer && controls}
      ${
        state !== undefined &&
        html`
        <p class="row outcome" role="status">
          <${Icon} icon=${{ decided: "user", withdrawn: "x" }[state?.status] ?? "clock"} />
          <span>${describe(question, state)}</span>
        </p>`
      }
    </div>`;
}

/**
 * Interpret a draft that is a choice. Returns the `message` that it answers and the `choice`, or the `problem`.
 * Only questions that were open when the typing began count, so none takes an answer that was meant for another.
 * It must also have been the last that the user received: "yes" may be meant for whatever was said after it.
 * `answers` is true for any draft that would count, including a reply.
 * An approval is `shown` where its button would work. Elsewhere it is `refused`, and must not be sent.
 */
export function useTypedChoice(text, reply, store, questions) {
  const [, refresh] = useState();
  const candidates = useRef([]);
  const latest = useRef();
  useWindowEvent("questionshown", refresh);
  const isOpen = (message) => message.question?.for_me && questions.data?.[message.id]?.status === "open";
  if (!text) candidates.current = store.messages.filter(isOpen);
  if (!text) latest.current = store.messages.findLast((message) => message.incoming)?.id;
  const typed = normalizeReply(text);
  const choiceOf = (message) => message.question?.choices.find((choice) => normalizeReply(choice.text) === typed);
  const isRecent = (message, index, all) =>
    all.length - index <= RECENT_MESSAGES || Date.now() / 1000 - message.at < RECENT_SECONDS;
  function cancel() {
    candidates.current = [];
    refresh({});
  }

  const isFreeAnswer = typed && reply?.question?.choices.length === 0;
  const matches = isFreeAnswer ? [reply] : (reply ? [reply] : candidates.current).filter(choiceOf);
  if (matches.length > 1)
    return { problem: "Several questions have this choice. Use the buttons of the one you mean." };
  const [message] = matches;
  const approves = Boolean(message) && !isFreeAnswer && choiceOf(message) === message.question.choices[0];
  if (message && isOpen(message) && (reply || message.id === latest.current)) {
    const shown = shownQuestions.has(message.id);
    if (approves && !shown) return { problem: UNSEEN, refused: true };
    if (reply) return { answers: true, shown };
    return { answers: true, shown, message, choice: choiceOf(message), cancel };
  }
  // The question may well be open. If it is not, the outbox says that the answer did not count.
  const isStateLoading = reply?.question?.for_me && !questions.data?.[reply.id];
  if (message && isStateLoading && !approves) return { answers: true };
  if ((!message || isOpen(message)) && store.messages.some((other) => isOpen(other) && choiceOf(other)))
    return { problem: "This is not a reply to a question. To answer one, use its buttons." };
  const missed = message ?? (!reply && store.messages.filter(isRecent).findLast(choiceOf));
  if (!missed) return {};
  const { question } = missed;
  const reason = question.for_me ? describe(question, questions.data?.[missed.id]) : "It is not for you";
  const problem = html`You cannot answer “<bdi>${missed.summary}</bdi>”. ${reason}`;
  return { problem, refused: approves && Boolean(reply) }; // it may be open, although its state is not loaded
}

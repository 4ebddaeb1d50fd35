// The box in which the user writes.
// Without autocomplete="off", browsers save a field's text to disk, to restore the session.
import { useContext, useLayoutEffect, useRef } from "preact/hooks";
import { canResume } from "../common/api.js";
import { html, Icon, IconButton, isTouch, openDialog, Stopped } from "../common/components.js";
import { findCommandProblem, isCommand } from "./alert.js";
import { useDraftText } from "./drafts.js";
import { endsInFence, MarkdownPreview, useMarkdown } from "./markdown.js";
import { useMentionCompletion } from "./mentions.js";
import { useTypedChoice } from "./question.js";
import { nameSender } from "./sender.js";
import { pastedFiles, StagedFiles } from "./staging.js";

const describeTarget = (message) =>
  "summary" in message ? html`<b>${nameSender(message)}</b>: ${message.summary}` : "an earlier message";

export function Composer({ room, store, questions, reply, setReply, onSend, files, setFiles }) {
  const [text, setText] = useDraftText(room.id);
  const [markdown, toggleMarkdown] = useMarkdown();
  const input = useRef();
  const picker = useRef();
  const mentions = useMentionCompletion(room, input);
  const typed = useTypedChoice(text, reply, store, questions);
  const problem = typed.problem ?? (!typed.choice && findCommandProblem(text, reply, questions.data ?? {}));
  const isCutOff = useContext(Stopped) && !canResume;
  const lostFile = files.find((file) => !file.content);
  const isReplyRevealed = Boolean(reply) && store.target?.id === reply.id; // the timeline has then taken the focus
  useLayoutEffect(() => {
    if (reply || !isTouch()) input.current.focus(); // a phone's keyboard would cover the messages
  }, [reply?.id, isReplyRevealed, files.length, markdown]);

  function submit() {
    if (isCutOff || lostFile) return;
    if (!problem) return sendDraft();
    // A fast typist has not seen the notice.
    const body = html`<p>${problem}</p>`;
    const title = typed.problem ? "This will not count as an answer" : "This will not change any alert";
    if (typed.refused) openDialog({ title: "Your approval was not sent", body });
    else openDialog({ title, body, submit: "Send anyway", action: sendDraft });
  }
  function sendDraft() {
    const contents = files.map((file) => ({ file: file.content, name: file.name }));
    const { shown } = typed;
    const answers = typed.answers || (!problem && Boolean(reply?.alert) && isCommand(text));
    if (typed.choice) onSend({ text: typed.choice.text, shown, answers }, typed.message);
    else if (text.trim()) contents[0] = { ...contents[0], text, markdown, shown, answers }; // or the first file's caption
    for (const content of contents) onSend(content);
    setText("");
    setFiles([]);
    if (!isTouch()) input.current.focus();
  }
  function startsNewLine({ ctrlKey, metaKey, target }) {
    return !ctrlKey && !metaKey && endsInFence(text.slice(0, target.selectionStart));
  }
  function onInput(event) {
    setText(event.target.value);
    mentions.update();
  }
  function onKeyDown(event) {
    if (mentions.handleKey(event)) return;
    if (event.isComposing || event.shiftKey || event.altKey) return;
    if (event.key === "Enter" && !startsNewLine(event)) submit();
    else if (event.key === "Escape" && files.length) setFiles([]);
    else if (event.key === "Escape") setReply(null);
    else if (event.key === "ArrowUp" && !text && !store.hasNewer) setReply(store.messages.at(-1));
    else return;
    event.preventDefault();
  }
  function onPaste(event) {
    const pasted = pastedFiles(event.clipboardData);
    if (!pasted.length) return;
    event.preventDefault();
    setFiles([...files, ...pasted]);
  }
  function onPick({ target }) {
    setFiles([...files, ...target.files]);
    target.value = "";
  }
  return html`
    <div class="card composer">
      ${mentions.list}
      ${
        reply &&
        html`
        <div class="row replying">
          <${Icon} icon="reply" /><span class="grow">Replying to ${describeTarget(reply)}</span>
          <${IconButton} icon="x" label="Cancel reply" onClick=${() => setReply(null)} />
        </div>`
      }
      ${
        typed.choice &&
        html`
        <div class="row replying" role="status">
          <${Icon} icon="reply" />
          <span class="answering">Answers <b>${nameSender(typed.message)}</b>: <bdi>${typed.message.summary}</bdi></span>
          <${IconButton} icon="x" label="Do not answer" onClick=${typed.cancel} />
        </div>`
      }
      ${problem && html`<p class="notice warn" role="status">${problem}</p>`}
      ${lostFile && html`<p class="notice warn" role="status"><bdi>${lostFile.name}</bdi> could not be kept. Remove it, and attach it again.</p>`}
      <${StagedFiles} files=${files} setFiles=${setFiles} />
      ${markdown && text.trim() && html`<${MarkdownPreview} text=${text} />`}
      <div class="row">
        <input type="file" multiple hidden ref=${picker} onChange=${onPick} />
        <${IconButton} icon="paperclip" label="Attach files" onClick=${() => picker.current.click()} />
        <textarea ref=${input} aria-label="Message" dir="auto" autocomplete="off" readOnly=${isCutOff} onPaste=${onPaste}
          placeholder=${files.length ? "Add a caption" : `Message ${room.name}`} rows=${text.split("\n").length}
          value=${text} onInput=${onInput} onKeyDown=${onKeyDown} ...${mentions.attributes} />
        <${IconButton} icon="type" label="Format with Markdown" aria-pressed=${markdown} onClick=${toggleMarkdown} />
        <${IconButton} kind="primary" icon="send-horizontal" label="Send" onClick=${submit}
          disabled=${isCutOff || Boolean(lostFile) || (!text.trim() && !files.length)} />
      </div>
    </div>`;
}

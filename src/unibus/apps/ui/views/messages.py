"""Messages as the page shows them."""

import html
import re
import time
from collections.abc import Iterator

from unibus import Alert, Attachment, Client, Message, OpenItems, Question
from unibus.apps._rendering.body import EXPANDED, Body, is_output, render_body
from unibus.apps._rendering.images import preview_type
from unibus.apps._rendering.mentions import mark_mentions
from unibus.apps._rendering.source import source_label
from unibus.apps._rendering.summary import MAX_OUTPUT_CHARS, MAX_OUTPUT_LINES, excerpt_failure, summarize
from unibus.apps.pager.rooms.kinds import is_incoming, mentions_user
from unibus.apps.ui.views import View
from unibus.apps.ui.views.local_keys import LocalKeys
from unibus.apps.ui.views.people import label_user
from unibus.apps.ui.views.render_worker import SENDER_QUOTAS
from unibus.client.messages import closing_of
from unibus.model.alerts import check_link, read_actions, read_times, strip_links
from unibus.model.characters import MAX_QUESTION_CHARS, describe_non_ascii, excerpt, reveal, reveal_question
from unibus.model.questions import reveal_parts

MAX_RENDER_CPU_SECONDS = 2.0  # for one page of messages
_SHELL_SYNTAX = re.compile(r"[#;|&`$]")
_DIFF_STYLES = {"+": "added", "-": "removed"}
MAX_HIGHLIGHTS = 2000  # in a block; with more runs, each line gets one highlight, so that it stays quick to lay out
_NON_ASCII_RUN = re.compile(r"(?:⟨[\w +,]{1,30}⟩|[^\x00-\x7f])+")  # with the whole of a code such as ⟨U+202E⟩
_FIRST_TO_LAST_NON_ASCII = re.compile(r"[^\x00-\x7f](?:.*[^\x00-\x7f])?")
MAX_TITLE_CHARS = 250
MAX_TAG_CHARS = 40
MAX_TAGS = 20
MAX_ACTIONS = 5


class QuoteView(View):
    """The message that a reply refers to. It is at `near` if `hinted`, and otherwise anywhere before it."""

    id: str
    near: str
    hinted: bool


class AlertView(View):
    """The headers of a notification. Each action has a `label`, and a `url` unless it is unavailable."""

    title: str
    priority: int
    status: str | None
    ping: bool
    actions: list[dict[str, str]]
    tags: list[str]
    times: list[int]  # in the text, to be shown in the browser's time zone


class AttachmentView(View):
    """A file. `preview` is its image type, if it can be shown."""

    id: str
    name: str
    size: int
    preview: str | None


class QuestionView(View):
    """What a message asks. Each choice has the `text` to send and the `label` to show. `approvers` are labels."""

    choices: list[dict[str, str]]
    approvers: list[str]
    for_me: bool
    deadline: float


class ClosingView(View):
    """How a reply claims to close a question, and the id of the answer that it names."""

    status: str
    answer: str | None


class BodyView(View):
    """A message's text. Only `html` is safe to insert as markup. Unless `complete`, it is only the start."""

    html: str
    complete: bool


class SourceView(View):
    """A message without formatting, and its headers."""

    body: BodyView
    content_type: str | None
    size: int
    headers: dict[str, str]


class MessageView(BodyView):
    """A message. `draft` is the id of its entry in the page's outbox. For `incoming`, see `is_incoming`.

    `item` is the key of its state, which the messages of a series share. `output` means that it looks like a command's.
    `command` means that it would acknowledge or resolve an alert. `from_gateway` means this machine's gateway.
    """

    id: str
    room: str
    item: str
    output: bool
    position: str
    draft: str | None
    sender: str
    device: str
    handle: str
    source: str | None
    from_gateway: bool
    mine: bool
    incoming: bool
    mentions_me: bool
    revoked: bool
    bot: bool
    at: float
    summary: str
    reply_to: QuoteView | None
    alert: AlertView | None
    attachment: AttachmentView | None
    question: QuestionView | None
    command: bool
    closing: ClosingView | None


class PageView(View):
    """Consecutive messages, oldest first. `older` says whether there may be more before them."""

    messages: list[MessageView]
    older: bool


class SearchView(View):
    """Matches, newest first, with the number of messages read and the position at which to continue."""

    messages: list[MessageView]
    searched: int
    next: str | None


def expanded_view(data: bytes, content_type: str | None, *, literal: bool = False) -> BodyView:
    """Render as much of a body as a page can show."""
    body = render_body(data, content_type, EXPANDED, literal=literal)
    return BodyView(html=body.html, complete=body.complete)


def source_view(message: Message) -> SourceView:
    """Describe everything that a program would read in a message."""
    return SourceView(
        body=expanded_view(message.data, None, literal=True),
        content_type=message.content_type,
        size=len(message.data),
        headers={name: reveal(value) for name, value in message.headers.items()},
    )


def drop_earlier_pings(messages: list[Message]) -> list[Message]:
    """Keep each check's latest ping, those with a reply, and the first message, before which the next page ends."""
    latest = {OpenItems.series_of(message): message.id for message in messages if OpenItems.is_ping(message)}
    needed = {*latest.values(), *(message.reply_to for message in messages)}
    kept = [message for message in messages[1:] if message.id in needed or not OpenItems.is_ping(message)]
    return messages[:1] + kept


def message_views(messages: list[Message], client: Client, local: LocalKeys) -> Iterator[MessageView]:
    """Describe messages, without formatting once the page or their sender's messages have taken too long."""
    handles = {user.handle for user in client.admin.directory.users.values()}
    spent = 0.0
    for message in messages:
        # Any reader can use up a sender's quota, which must not take the buttons from a question.
        has_quota = message.question is None
        is_exhausted = has_quota and SENDER_QUOTAS.is_exhausted(message.sender_id)
        started = time.thread_time()
        view = _message_view(message, client, local, handles, literal=is_exhausted or spent > MAX_RENDER_CPU_SECONDS)
        seconds = time.thread_time() - started
        spent += seconds
        if has_quota:
            SENDER_QUOTAS.charge(message.sender_id, seconds)
        yield view


def _message_view(
    message: Message, client: Client, local: LocalKeys, handles: set[str], *, literal: bool
) -> MessageView:
    mine = message.sender_id == client.user_id
    incoming = is_incoming(message, client.user_id)
    alert = _alert_view(message)
    question = message.question
    if question and literal and len(question.text) > MAX_QUESTION_CHARS:
        question = None  # a page of crafted ones takes too long, so show it as text, without buttons
    if question:  # all of the text, and nothing that could pass as a part of it
        body = Body(_render_question(question), complete=True)
    else:
        body = _render_text(message, is_alert=alert is not None, literal=literal)
    directory = client.admin.directory
    return MessageView(
        id=message.id,
        room=message.room_id,
        item=message.id if question else OpenItems.series_of(message),
        output=not question and is_output(message.text, message.content_type),
        position=str(message.position),
        draft=message.idempotency_key if mine else None,
        sender=message.sender_id,
        device=message.device_id,
        handle=message.handle,
        source=source_label(message),
        from_gateway=local.is_gateway(message.sender_id),
        mine=mine,
        incoming=incoming,
        mentions_me=incoming and mentions_user(message, directory.users[client.user_id].handle),
        revoked=message.sender_id in directory.revoked_users,
        bot=message.bot,
        at=message.created_at.timestamp(),
        html=mark_mentions(body.html, handles),
        complete=body.complete,
        summary=summarize(message),
        reply_to=_quote_view(message),
        alert=None if question else alert,
        attachment=_attachment_view(message.attachment) if message.attachment and not question else None,
        question=_question_view(question, client, local) if question else None,
        command=OpenItems.is_command(message),
        closing=_closing_view(message),
    )


def _render_text(message: Message, *, is_alert: bool, literal: bool) -> Body:
    """Render the start of a message, or the end of a failed job's long output."""
    text = message.data.decode(errors="surrogateescape")
    if is_alert:
        text = strip_links(text, message.headers)
    is_long = text.count("\n") > MAX_OUTPUT_LINES or len(text) > MAX_OUTPUT_CHARS
    if is_long and (failure := excerpt_failure(message)):
        return Body(render_body(failure.encode(), literal=literal).html, complete=False)
    return render_body(text.encode(errors="surrogateescape"), message.content_type, literal=literal)


def _render_question(question: Question) -> str:
    heading, lines = reveal_parts(question)
    # In a line that reads from right to left, a command could seem to stand behind a comment's `#`.
    style = "plain ltr" if _SHELL_SYNTAX.search(heading) else "plain"
    markup = f'<p class="{style}">{html.escape(heading)}</p>'
    if not lines:
        return markup
    styles = _DIFF_STYLES if question.block == "diff" else {}
    run_count = sum(len(_NON_ASCII_RUN.findall(line)) for line in lines)
    pattern = _NON_ASCII_RUN if run_count <= MAX_HIGHLIGHTS else _FIRST_TO_LAST_NON_ASCII
    items = []
    for line in lines:
        highlighted = pattern.sub(r'<span class="non-ascii">\g<0></span>', html.escape(line))
        items.append(f'<li class="{styles.get(line[:1], "")}">{highlighted}</li>')
    markup += f'<ol class="block">{"".join(items)}</ol>'
    if warning := describe_non_ascii(lines):
        markup += f'<div class="notice warn">{warning} Check what is highlighted.</div>'
    return markup


def _question_view(question: Question, client: Client, local: LocalKeys) -> QuestionView:
    users = client.admin.directory.users
    return QuestionView(
        choices=[{"text": choice, "label": reveal_question(choice)} for choice in question.choices],
        approvers=[label_user(users[user], local) for user in dict.fromkeys(question.approvers) if user in users],
        for_me=client.user_id in question.approvers,
        deadline=question.deadline.timestamp(),
    )


def _closing_view(message: Message) -> ClosingView | None:
    closing = closing_of(message)
    return ClosingView(status=closing.status, answer=closing.answer) if closing else None


def _quote_view(message: Message) -> QuoteView | None:
    if message.reply_to is None:
        return None
    hint = message.reply_hint
    return QuoteView(id=message.reply_to, near=str(hint or message.position), hinted=hint is not None)


def _attachment_view(file: Attachment) -> AttachmentView:
    name = reveal(file.name)
    return AttachmentView(id=file.id, name=name, size=file.size, preview=preview_type(file.name, file.size))


def _alert_view(message: Message) -> AlertView | None:
    headers = message.headers
    alert = message.alert
    if alert is None and headers.get("sequence-id"):
        alert = Alert("")
    if alert is None:
        return None
    links = [("Open", headers.get("click")), (alert.filename or "File", headers.get("attach"))]
    actions = [(label, url) for label, url in links if url]
    actions += [(item.label, item.url or "" if item.action == "view" else "") for item in read_actions(headers)]
    tags = alert.tags
    return AlertView(
        title=excerpt(alert.title, MAX_TITLE_CHARS),
        priority=alert.priority,
        status=alert.status,
        ping=bool(alert.expect),
        actions=[
            {"label": excerpt(label, MAX_TAG_CHARS), "url": check_link(url)} for label, url in actions[:MAX_ACTIONS]
        ],
        tags=[excerpt(tag, MAX_TAG_CHARS) for tag in tags[:MAX_TAGS]] + (["…"] if len(tags) > MAX_TAGS else []),
        times=read_times(headers),
    )

"""Builds a question, waits for its answer, and posts the decision in the room.

An approval comes only from an approver's signed reply. The asker's closing reply records which answer was accepted, so
that a later call returns the same decision. If the approver's reply is not in the room, a closing approves nothing.
"""

# ruff: noqa: SLF001 - the reducer's rules and the question's encoding are not public

import asyncio
import logging
import math
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Literal, Protocol, cast

from unibus._errors import (
    FrameInvalidError,
    FrameReorderedError,
    FrameReplayedError,
    FramesMayBeLostError,
    OldEpochError,
)
from unibus._util.tasks import wait_first
from unibus.client._attention.questions import QuestionState, is_from_person, is_late
from unibus.client._context import ClientContext
from unibus.client._logs.history import fetch_records
from unibus.client._logs.naming import find_user
from unibus.client._reading.lookup import has_loss_after
from unibus.client._sending.idempotency import IdempotentSender
from unibus.client.messages import Message, Position, Receipt, RejectedFrame, StartPosition, frame_of, log_rejection
from unibus.client.outages import retry_outages
from unibus.errors import FrameMissingError, InvalidInputError, NotFoundError, UnibusError
from unibus.model.bodies import RoomDelete
from unibus.model.characters import reveal
from unibus.model.directory import Directory
from unibus.model.headers import TextWithMembers
from unibus.model.questions import (
    DEFAULT_CHOICES,
    MAX_TIMEOUT,
    BlockKind,
    Closing,
    Question,
    list_alternatives,
    read_reason,
)
from unibus.model.room import VerifiedRoom

CLOSE_TIMEOUT = 5.0  # seconds to try sending "expired" or "withdrawn"; readers do not depend on that reply
CATCH_UP_TIMEOUT = 30.0  # seconds to look for a refusal after the deadline; a waking laptop must first reconnect
POLL_INTERVAL = 0.25  # seconds; a timer would miss a deletion, and stand still while the machine sleeps
# How many ids of the approvers' other messages to remember. If an owner deletes a message that is not remembered, the
# message may have been a refusal, so the question is withdrawn.
MAX_HARMLESS = 20_000
# How long an approval stays valid after the deadline, for a caller who has lost the response and asks again.
APPROVAL_GRACE = timedelta(minutes=1)
# These concern one sender's frames. Any other rejection, such as for a bad key or a fork, could hide anyone's answer.
_SENDER_ERRORS = (FrameInvalidError, FrameMissingError, FrameReorderedError, FrameReplayedError, OldEpochError)
_SEARCH_AGES = (timedelta(hours=2), MAX_TIMEOUT + timedelta(days=1))  # most questions are recent

log = logging.getLogger("unibus.client")


@dataclass(frozen=True, slots=True)
class Decision:
    """How a question ended. As a condition, a decision is true only if `status` is "approved".

    Attributes:
        id: The question's message id.
        question: The question, as it was shown.
        status: "approved" for the first choice, "refused" for another, "answered" if there were no choices, or else
            "expired" or "withdrawn".
        answer: The choice, or the text of a free answer. None without an answer.
        reply: The signed message with that answer, which says who gave it and when.
    """

    id: str
    question: Question
    status: Literal["approved", "refused", "answered", "expired", "withdrawn"]
    answer: str | None = None
    reply: Message | None = None
    _may_be_refused: bool = field(default=False, repr=False, compare=False)  # it expired, but some replies are unread

    @property
    def reason(self) -> str | None:
        """What the person added to a refusal, such as "use staging" in "deny, use staging". Otherwise None."""
        return read_reason(self.question, self.reply.text) if self.reply else None

    def __bool__(self) -> bool:
        return self.status == "approved"


def may_be_refused(decision: Decision) -> bool:
    """Return whether the question expired while some replies were unread or lost, so one may be a refusal."""
    return decision._may_be_refused


def build_question(
    text: str,
    block: BlockKind | None,
    handles: Sequence[str],
    choices: Sequence[str],
    timeout: float,
    asker: str,
    room: VerifiedRoom,
    directory: Directory,
    *,
    allow_self: bool,
) -> Question:
    """Validate the result of `compose_text` and the other arguments of `Room.ask`, and escape what is invisible."""
    if not isinstance(cast("object", timeout), int | float) or not 1 <= timeout <= MAX_TIMEOUT.total_seconds():
        raise InvalidInputError(f"invalid timeout {timeout!r}: use 1 to {MAX_TIMEOUT.total_seconds():.0f} seconds")
    is_ordered = isinstance(choices, list | tuple)  # a set has no fixed first choice, and the first choice approves
    if not is_ordered or not all(isinstance(label, str) for label in choices):
        raise InvalidInputError(f"invalid choices {choices!r:.200}: expected a list of labels")
    deadline = datetime.fromtimestamp(math.ceil(datetime.now(UTC).timestamp() + timeout), UTC)
    # `Question` checks the size limits here, before any work on each character, and again after escaping.
    question = Question(text, tuple(choices), (), deadline, block)
    if any("\ud800" <= char <= "\udfff" for char in text):  # Python's stand-ins for bytes that it could not decode
        raise InvalidInputError(f"the question {text!a:.80} is not valid UTF-8, so nobody could read it: convert it")
    if not all(label.isprintable() and reveal(label) == label for label in choices):
        raise InvalidInputError(f"invalid choices {choices!r:.200}: expected a list of labels with visible characters")
    members = room.participants(directory)
    handles = [handles] if isinstance(handles, str) else handles or ()
    approvers = [find_user(directory, handle.removeprefix("@"), among=members).user for handle in handles]
    if not approvers and room.is_direct:
        approvers = list(members - {asker})
    if not approvers:
        raise InvalidInputError(f"say who may answer in {room.name!r}, with --from (in Python, approvers)")
    if asker in approvers and not allow_self:
        raise InvalidInputError(
            f"{directory.handle_of(asker)} is asking, so any program with that identity could answer: name someone else"
        )
    for user in approvers:
        invitation = room.invitations.get(user)
        if not (room.may_write(user, directory) or (invitation and invitation.role != "reader")):
            raise InvalidInputError(f"{directory.handle_of(user)} cannot write in the room, and so cannot answer")
    return replace(question, text=question.reveal_text(), approvers=tuple(dict.fromkeys(approvers)))


def _accept(state: QuestionState, reply: Message) -> Decision:
    choices = state.question.choices
    answer = state.question.match(reply.text)
    status: Literal["approved", "refused"] = "approved" if choices[:1] == (answer,) else "refused"
    return Decision(state.message.id, state.question, status if choices else "answered", answer, reply)


def _describe(decision: Decision) -> str:
    if decision.reply is None:
        return "Expired without a decision." if decision.status == "expired" else "Withdrawn."
    if decision.question.choices == DEFAULT_CHOICES:
        verdict = "Approved" if decision else "Denied"
        return f"{verdict} by {decision.reply.handle}."
    if decision.question.choices:
        return f"Answered by {decision.reply.handle}: {decision.answer}"
    return f"Answered by {decision.reply.handle}."


def _is_near_miss(state: QuestionState, message: Message) -> bool:
    """Return whether a person probably believes that a message has answered the question, although it has not."""
    if not is_from_person(message) or message.question or message.alert or state._is_answer(message):
        return False
    is_approver = message.sender_id in state.question.approvers
    is_reply = message.reply_to == state.message.id
    if state.question.match(message.text) is None:
        return is_approver and is_reply
    return is_reply or (is_approver and message.reply_to is None)


def _may_hide_answer(rejection: RejectedFrame, question: Question) -> bool:
    """Return whether a rejected or missing frame could have contained an answer.

    A fault in the frames of a member who is no approver does not count, or that member could block every approval.
    Nor does a node's report of a loss, which may be older than the question: `Asker._check_for_loss` decides that.
    """
    if isinstance(rejection.error, FramesMayBeLostError):
        return False
    sender = rejection._publisher or rejection.sender_id
    return sender is None or sender in question.approvers or not isinstance(rejection.error, _SENDER_ERRORS)


class _Room(Protocol):
    id: str

    def may_write(self, user_id: str) -> bool: ...

    def idempotent_sender(self) -> IdempotentSender: ...

    async def frame_messages(self, position: Position) -> list[Message]: ...

    def messages(
        self, since: StartPosition, *, follow: bool, on_rejected: Callable[[RejectedFrame], None]
    ) -> AsyncGenerator[Message]: ...


class Asker:
    """Waits for the answer to one question that this user sent with `source`.

    `room` must set the bot mark, so that the asker's own replies never count as answers.
    """

    def __init__(self, context: ClientContext, room: _Room, question_id: str, source: str | None) -> None:
        self._context = context
        self._room = room
        self._id = question_id
        self._source = source
        self._state: QuestionState | None = None  # once the question is read
        self._position: StartPosition = "now"
        self._harmless: set[str] = set()  # ids of the approvers' messages and frames that were no answers
        self._loss_reason: str | None = None  # why a frame that may have been an answer was not read
        self._has_approved = False  # whether this call has told the room of an approval
        self._near_misses: dict[str, Message] = {}  # not yet explained, by the key of the explanation
        self._explanation_keys: set[str] = set()  # so that nobody gets the same explanation twice

    async def wait(self, receipt: Receipt, question: Question) -> Decision:
        """Wait for the decision on a question that was just sent. An error or a cancellation withdraws the question."""
        self._position = Position(receipt.sequence, receipt.offset - 1)
        try:
            return await self._wait(question)
        except BaseException:
            await self.withdraw(question)
            raise

    async def withdraw(self, question: Question) -> None:
        """Tell the room that nobody waits for an answer, if that is possible within `CLOSE_TIMEOUT`."""
        await self._try_close(Decision(self._id, question, "withdrawn"))

    async def resume(self, check: Callable[[Message, Question], None] | None) -> Decision:
        """Find the question, pass it to `check`, and wait for the decision.

        An error or a cancellation leaves the question open.
        """
        for age in _SEARCH_AGES:
            self._position = datetime.now(UTC) - age
            await self._read(follow=False)
            if state := self._state:
                if check is not None:
                    check(state.message, state.question)
                decision = await self._decision_if_closed(state)
                return await self._wait(state.question) if decision is None else decision
        raise NotFoundError(f"you asked no question with the id {self._id!r:.60} in the last week, or it was deleted")

    async def _wait(self, question: Question) -> Decision:
        decisions: list[Decision] = []

        async def decide() -> None:
            while (decision := await self._decide()) is None:
                await self._read(follow=True)
            decisions.append(decision)

        async def time_out() -> None:
            while datetime.now(UTC) < question.deadline and not self._is_deleted():
                self._context.api.check_open()  # to the reader, a closed client looks like an outage
                await asyncio.sleep(POLL_INTERVAL)

        await wait_first(retry_outages(decide), time_out())
        if decisions:
            return decisions[0]
        if self._is_deleted():
            return Decision(self._id, question, "withdrawn")
        is_caught_up = await self._try_catch_up()
        await self._try_close(self._decision_at_deadline(question))
        with suppress(UnibusError, TimeoutError):  # a closing from just before the deadline may have come first
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await decide()
        return decisions[0] if decisions else self._decision_at_deadline(question, is_caught_up=is_caught_up)

    async def _try_catch_up(self) -> bool:
        """Read the replies that arrived while this machine was asleep or offline. Return whether that worked."""
        try:
            async with asyncio.timeout(CATCH_UP_TIMEOUT):
                await retry_outages(lambda: self._read(follow=False))
                await retry_outages(self._check_for_loss)
        except (UnibusError, TimeoutError) as error:
            log.warning("cannot check whether the question was refused: %s", str(error) or "timed out")
            return False
        return True

    def _decision_at_deadline(self, question: Question, *, is_caught_up: bool = True) -> Decision:
        """Return the refusal if one has been read. Any other answer that was not accepted in time has expired."""
        if self._state and (refusal := self._state._counting_refusal()):
            return _accept(self._state, refusal)
        has_unread_replies = not is_caught_up or self._loss_reason is not None
        return Decision(self._id, question, "expired", _may_be_refused=has_unread_replies)

    def _is_deleted(self) -> bool:
        return self._context.replica.rooms[self._room.id].deletions.hides(self._context.user, self._id)

    async def _read(self, *, follow: bool) -> None:
        """Read to the room's end or, with `follow`, until a message concerns the question."""
        async with aclosing(self._room.messages(self._position, follow=follow, on_rejected=self._note_loss)) as stream:
            async for message in stream:
                self._position = message
                if self._add(message) and follow:
                    return

    def _add(self, message: Message) -> bool:
        if (state := self._state) is None:
            is_own = (message.id, message.sender_id, message.source) == (self._id, self._context.user, self._source)
            if is_own and (question := message.question):
                self._state = QuestionState(message, question, self._room.may_write)
            return False
        if message.reply_to == self._id:
            state._add_reply(message)
        if state._is_answer(message):
            if is_late(state.question, message):
                self._note_near_miss(f"{message.sender_id} late", message)
            return True
        if state._is_from_asker(message) and message.reply_to == self._id:
            self._near_misses.pop(message.idempotency_key or "", None)
        if message.sender_id in state.question.approvers and len(self._harmless) < MAX_HARMLESS:
            self._harmless.add(message.id)
            frame = frame_of(message)
            if frame.size == 1:
                self._harmless.add(frame.id)
        if state._closing is not None:
            return True
        return _is_near_miss(state, message) and self._note_near_miss(message.sender_id, message)

    def _note_near_miss(self, purpose: str, message: Message) -> bool:
        """Queue an explanation of why `message` did not count. Return False if `purpose` has had one already."""
        key = self._idempotency_key(purpose)
        is_new = key not in self._explanation_keys
        if is_new:
            self._explanation_keys.add(key)
            self._near_misses[key] = message
        return is_new

    def _note_loss(self, rejection: RejectedFrame) -> None:
        log_rejection(rejection)
        if self._state is not None and _may_hide_answer(rejection, self._state.question):
            # The asker signs this text, and an agent may read it. The error's message may be the node's.
            self._loss_reason = f"A message could not be read ({rejection.error.code})"

    async def _check_for_loss(self) -> None:
        """Note a loss on the bus since the question. A reader whose place is past that loss is not told of it."""
        state = self._state
        if state and await has_loss_after(self._context, self._room.id, state.message.position.sequence):
            self._loss_reason = "The bus has lost messages since the question was asked"

    async def _decision_if_closed(self, state: QuestionState) -> Decision | None:
        """Return the decision if the question is closed, or else None.

        The accepted answer is checked again, because its device may since have been revoked as stolen.
        """
        await self._context.replica.catch_up(self._room.id)  # an announcement of a removal can be late
        if state._closing is None:
            return None
        decision = await self._verify_closing(state, state._closing)
        if self._has_approved and state._closing.status == "answered" and not decision:
            await self._reply(self._idempotency_key("correction"), f"Not approved after all. {_describe(decision)}")
        return decision

    async def _verify_closing(self, state: QuestionState, closing: Closing) -> Decision:
        """Check a closing against all replies, because a refusal can arrive while the closing is being sent."""
        withdrawn = Decision(self._id, state.question, "withdrawn")
        expired = Decision(self._id, state.question, "expired")
        if closing.status == "expired":
            await self._check_for_loss()
            return self._decision_at_deadline(state.question)
        reply = state._counting_answer()
        if closing.status != "answered" or reply is None:
            return withdrawn
        decision = _accept(state, reply)
        if decision.status == "refused":
            return decision
        if reply is not state.answer:
            return withdrawn
        if doubt := await self._explain_lost_refusal(state):
            log.warning("not accepting the answer, because a refusal may be lost: %s", doubt)
            return withdrawn
        is_stale = datetime.now(UTC) > state.question.deadline + APPROVAL_GRACE
        return expired if decision.status == "approved" and is_stale else decision

    async def _decide(self) -> Decision | None:
        """Return the decision of a closed question, or else None. If the question is answered, send a closing.

        Only the room's first closing counts, so the decision is returned by a later call that has read that closing.
        """
        await self._read(follow=False)  # to the end, because another process may have closed the question
        if (state := self._state) is None:
            return None
        if (decision := await self._decision_if_closed(state)) is not None:
            return decision
        reply = state.answer
        doubt = None if reply is None else await self._explain_lost_refusal(state)
        status = state.status(datetime.now(UTC))
        if status == "open":
            await self._explain_near_misses(state)
        if reply is None or status != "answered":
            return None
        decision = _accept(state, reply)
        if decision.status != "refused" and doubt:
            log.warning("withdrawing the question, because a refusal may be lost: %s", doubt)
            await self._close(Decision(self._id, state.question, "withdrawn"), f" {doubt}: ask again.")
        else:
            self._has_approved = bool(decision)
            await self._close(decision)
        return None

    async def _explain_lost_refusal(self, state: QuestionState) -> str | None:
        """Return why a refusal may be unreadable, deleted, withheld or void, or None if no refusal can be lost."""
        room = self._context.replica.rooms[self._room.id]
        frame = frame_of(state.message)
        for reply in state._replies:
            if state._is_refusal(reply) and not reply.deleted:
                return f"An answer from {reply.handle} no longer counts"
        # A reader silently skips the frames of any epoch during which its user was not a member.
        epochs = range(frame.envelope.epoch, room.epoch.number + 1)
        if not all(room.has_key(self._context.user, epoch) for epoch in epochs):
            return f"{state.message.handle} was not in the room for a time"
        for record in await fetch_records(self._context.api, room, frame.room_head):
            body = record.body
            if not isinstance(body, RoomDelete) or body.sender not in state.question.approvers:
                continue
            # Approvers may delete their own messages. Other deletions are judged by message id, because an owner could
            # lie about the deleted message's position.
            directory = self._context.directory
            is_own = directory.user_of(record.device) == body.sender and record.device not in directory.revoked_devices
            if not is_own and body.message_id not in self._harmless:
                return f"A message from {directory.handle_of(body.sender)} was deleted"
        if not await self._room.frame_messages(state.message.position):  # retention removes the oldest first
            return "The room's retention limit has removed the question, and perhaps an answer"
        await self._check_for_loss()
        return self._loss_reason

    async def _explain_near_misses(self, state: QuestionState) -> None:
        question = state.question
        handle_of = self._context.directory.handle_of
        for key, message in self._near_misses.items():
            if state._is_answer(message):
                advice = "It came after the deadline. If that seems wrong, check the asker's clock and your own"
            elif message.sender_id in question.approvers:
                advice = f"Reply to the question itself with {list_alternatives(question.choices or ['your answer'])}"
            else:
                advice = f"Only {list_alternatives([*map(handle_of, question.approvers)])} can answer this question"
            await self._reply(key, f"@{message.handle} That did not count as an answer. {advice}.")

    async def _close(self, decision: Decision, detail: str = "") -> None:
        if decision.reply is not None:
            closing = Closing(status="answered", answer=decision.reply.id)
        else:
            closing = Closing(status="expired" if decision.status == "expired" else "withdrawn")
        member = closing.model_dump(exclude_none=True)
        await self._reply(
            self._idempotency_key("closing"), TextWithMembers(_describe(decision) + detail, closing=member)
        )

    async def _try_close(self, decision: Decision) -> None:
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await self._close(decision)
        except (UnibusError, TimeoutError) as error:
            log.warning("cannot tell the room that the question is %s: %s", decision.status, str(error) or "timed out")

    async def _reply(self, key: str, text: str) -> None:
        target = self._state.message if self._state else self._id
        await self._room.idempotent_sender().send(key, text, reply_to=target, source=self._source)

    def _idempotency_key(self, purpose: str) -> str:
        """Return an idempotency key, so that a retry, or a second call for the same question, repeats no reply."""
        return sha256(f"{self._id} {purpose}".encode()).hexdigest()[:32]

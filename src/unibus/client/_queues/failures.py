"""Turns each way in which a job can fail into the `Failure` that its worker reports, and logs the cause."""

import logging
import re

from unibus.client._bots.handlers import describe_error
from unibus.client._queues.events import ClaimedJob, Failure, shorten_error, to_line
from unibus.client._queues.log import log
from unibus.client._queues.state import MAX_STOPS
from unibus.client.outages import outage_log
from unibus.errors import JobError, UnibusError
from unibus.errors._redaction import redact

OUTAGE_DELAY = 5.0  # seconds until a job that met an outage runs again
MAX_RETRY_AFTER = 3600.0  # seconds; a job that waits for a retry keeps one of the active places
_SENSITIVE_NAME = r"(?:pass(?:word|wd|phrase)|pwd|secret|token|(?:api|access|secret)[_-]?key)"
_VALUE = r"""(?:'[^']*'|"[^"]*"|[^\s'"&;,]+)"""
_SECRETS = (  # the first group is kept
    r"(://)[^\s/:@]*:(?![0-9]*[/?])\S{1,512}(?=@)",  # a password, even one with a slash, but not a port
    r"""([?&][^\s=?&]{1,100}=)[^\s"&]*[^\s"&',.:)\]]""",  # a query's value, without the punctuation after its URL
    rf"""(--[\w-]{{0,40}}{_SENSITIVE_NAME}(?:['"],)? ){_VALUE}""",  # an option, also in a list of arguments
    rf"""({_SENSITIVE_NAME}(?:=|['"]: ?)){_VALUE}""",  # a variable, a connection string's setting, or a dict's item
)


def refuse(job: ClaimedJob, label: str, sender: str, reason: str) -> Failure:
    """Fail a job for good, without counting the attempt that it was granted."""
    log.error("skipped %s: %s", label, reason)
    return Failure(id=job.id, sender=sender, attempts=max(0, job.attempts - 1), error=reason)


def give_up(job: ClaimedJob, label: str, sender: str, *, is_takeover: bool) -> Failure:
    """Fail a job that has no attempt or stop left, and keep its last error."""
    attempts = job.attempts - 1
    earlier = f"; earlier: {job.error}" if job.error else ""
    if job.stops >= MAX_STOPS:
        attempts = job.attempts  # a sender cannot retry a job that had no attempt
        error = f"its worker was stopped {MAX_STOPS} times while it ran, by deploys or by a job{earlier}"
    elif is_takeover or not job.error:
        error = f"its worker died or lost the lease{earlier}"
    else:  # the previous worker allowed more attempts than this one
        error = job.error
    log.error("%s failed: %s; giving up", label, error)
    return Failure(id=job.id, sender=sender, attempts=attempts, error=error)


def postpone(job: ClaimedJob, label: str, sender: str, outage: UnibusError) -> Failure:
    """Let a job that met an outage run again, without using an attempt."""
    wait = max(OUTAGE_DELAY, getattr(outage, "retry_after", None) or 0)
    text = shorten_error(outage.message)
    outage_log().warn(
        outage, f"{label} was interrupted by an outage: {text}; retrying in {wait:g} s without using an attempt"
    )
    return Failure(id=job.id, sender=sender, attempts=max(0, job.attempts - 1), error=text, delay=wait)


def fail_attempt(job: ClaimedJob, label: str, sender: str, error: Exception, delay: float | None) -> Failure:
    """Report a handler's error. `delay` is the backoff, or None if no attempt is left."""
    if isinstance(error, JobError) and not error.retry:
        delay = None
    elif isinstance(error, JobError) and error.retry_after is not None and delay is not None:
        delay = float(min(max(0, error.retry_after), MAX_RETRY_AFTER))
    traceback = None if isinstance(error, UnibusError) else error
    text = to_line(describe_error(error))
    outcome = "giving up" if delay is None else f"retrying in {delay:g} s"
    level = logging.ERROR if delay is None else logging.WARNING
    log.log(level, "attempt %d of %s failed: %s; %s", job.attempts, label, text, outcome, exc_info=traceback)
    shared_text = shorten_error(hide_secrets(text))  # in this order, because a cut URL no longer shows its password
    return Failure(id=job.id, sender=sender, attempts=job.attempts, error=shared_text, delay=delay)


def hide_secrets(text: str) -> str:
    """Remove the passwords and query values that libraries quote in errors. The whole room reads a job's error."""
    for pattern in _SECRETS:
        text = re.sub(pattern, r"\1***", text, flags=re.IGNORECASE)
    return redact(text)

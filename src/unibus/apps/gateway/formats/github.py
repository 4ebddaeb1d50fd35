"""GitHub's webhooks: https://docs.github.com/en/webhooks/webhook-events-and-payloads."""

from typing import Any

from unibus import Alert
from unibus._util.text import MARKDOWN, join, shorten

MAX_SUMMARY_LENGTH = 4000
_SUBJECTS = (  # the most specific first
    *("comment", "review", "pull_request", "issue", "discussion", "release", "workflow_run", "workflow_job"),
    *("check_run", "alert", "forkee"),
)


def summarize_github(payload: dict[str, Any], event: str) -> Alert:
    """Summarize an event named by `X-GitHub-Event`. Payloads have hundreds of links, so attach the original too."""
    subjects = [name for name in _SUBJECTS if isinstance(payload.get(name), dict)]
    first, last = (payload[subjects[0]], payload[subjects[-1]]) if subjects else ({}, {})
    number = _get(last, "number")
    name = _get(last, "title") or _get(last, "name") or _get(last, "tag_name")
    kind = event or next(iter(subjects), "star" if "starred_at" in payload else "event")
    action = _get(first, "conclusion") or _get(payload, "action")
    what = join((kind.replace("_", " "), action, number and f"#{number}", name, _get(payload, "ref")), " ")
    commits = payload["commits"] if isinstance(payload.get("commits"), list) else []
    sender = _get(payload.get("sender"), "login")
    repository = payload.get("repository")
    messages = ("- " + _get(commit, "message").partition("\n")[0] for commit in commits)
    build = join((_get(first, "head_branch"), _get(first, "display_title")), ": ")
    text = join((build, sender and f"by {sender}", _get(first, "body"), join(messages), _get(payload, "zen")), "\n\n")
    return Alert(
        text=shorten(text, MAX_SUMMARY_LENGTH),
        title=shorten(join((_get(repository, "full_name"), what), ": "), MAX_SUMMARY_LENGTH),
        link=_get(first, "html_url") or _get(payload, "compare") or _get(repository, "html_url"),
        content_type=MARKDOWN,
    )


def _get(fields: object, name: str) -> str:
    value = fields.get(name) if isinstance(fields, dict) else None
    return str(value) if isinstance(value, str | int) else ""

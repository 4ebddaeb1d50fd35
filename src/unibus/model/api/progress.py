"""The format of a progress stream, the response of an operation that can take longer than a proxy's timeout."""

from pydantic import JsonValue

from unibus.model.api.response import Response

CONTENT_TYPE = "application/x-ndjson"


class ProgressEvent(Response):
    """One line of a progress stream. A line without known members is a keepalive.

    The last one has either `error`, with problem details, or `result_bytes`, the size of the result that follows it.
    """

    stage: str | None = None
    done: int = 0
    total: int | None = None
    error: dict[str, JsonValue] | None = None
    result_bytes: int | None = None

    def encode(self) -> bytes:
        """Return the line, with its newline."""
        return self.model_dump_json(exclude_defaults=True).encode() + b"\n"

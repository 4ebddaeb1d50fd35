"""Scrub results for the replicas of messages, records and blobs."""

from typing import Literal

from unibus.model.api.response import Response, UnknownValue

ReplicaState = Literal["unverified", "intact", "damaged", "rebuilding"]


class ReplicaStatus(Response):
    """One node's replica of one stream. `content` is `messages`, `records` or `blobs`."""

    node: str
    content: str
    state: ReplicaState | UnknownValue
    detail: str = ""

    @property
    def damaged(self) -> bool:
        """Whether the replica is incomplete, or in an unknown state, which must not be relied on either."""
        return self.state not in {"unverified", "intact"}

    def __str__(self) -> str:
        summary = f"the {self.content} replica on {self.node} is {self.state}"
        return f"{summary}: {self.detail}" if self.detail else summary

"""Scrub results for the replicas of messages, records and blobs."""

from typing import Literal

from pydantic import BaseModel, ConfigDict

ReplicaState = Literal["unverified", "intact", "damaged", "rebuilding"]


class ReplicaStatus(BaseModel):
    """One node's replica of one stream. `content` is `messages`, `records` or `blobs`."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    node: str
    content: str
    state: ReplicaState
    detail: str = ""

    @property
    def damaged(self) -> bool:
        """Whether the replica is known to be incomplete."""
        return self.state in {"damaged", "rebuilding"}

    def __str__(self) -> str:
        summary = f"the {self.content} replica on {self.node} is {self.state}"
        return f"{summary}: {self.detail}" if self.detail else summary

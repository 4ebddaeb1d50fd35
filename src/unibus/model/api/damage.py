"""Descriptions of damaged data, shared by verification, health and the command line."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Literal, NoReturn

from pydantic import BaseModel, ConfigDict

from unibus.errors import BackupInvalidError

DamageKind = Literal["archive", "database", "log", "blob", "messages", "replica"]


class Damage(BaseModel):
    """One damaged item. `name` is a log's name, a blob's `<room>/<id>`, a replica's `<node>/<content>`, or empty."""

    model_config = ConfigDict(frozen=True)

    kind: DamageKind
    name: str = ""
    detail: str


class VerifyEvent(BaseModel):
    """One line of a verification response: progress or a finding. The last line has `complete` or `error` set."""

    stage: str | None = None
    done: int = 0
    total: int | None = None
    damage: Damage | None = None
    error: str | None = None
    complete: bool = False


DamageHandler = Callable[[Damage], object]
ProgressHandler = Callable[[str, int, int | None], object]
"""Called with the current stage, the units done, and the total if it is known."""


def fail_fast(damage: Damage) -> NoReturn:
    """Stop at the first damaged item by raising BackupInvalidError."""
    raise BackupInvalidError(damage.detail)


@contextmanager
def catch_damage(on_damage: DamageHandler, kind: DamageKind, name: str = "") -> Iterator[None]:
    """Pass a BackupInvalidError raised in the block to `on_damage`, and continue after the block."""
    try:
        yield
    except BackupInvalidError as error:
        on_damage(Damage(kind=kind, name=name, detail=error.message))

"""Descriptions of damaged data, shared by verification, health and the command line."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Literal, NoReturn

from pydantic import Field

from unibus._errors import BackupInvalidError
from unibus.model.api.response import Response, UnknownValue

DamageKind = Literal["archive", "database", "log", "blob", "messages", "replica"]


class Damage(Response):
    """One damaged item. `name` is a log's name, a blob's `<room>/<id>`, a replica's `<node>/<content>`, or empty."""

    kind: DamageKind | UnknownValue
    name: str = ""
    detail: str


class DamageReport(Response):
    """The result of verifying a node. Items that are `unchecked` may or may not be damaged; `detail` says why."""

    damage: list[Damage] = Field(fail_fast=True)  # collecting every error of a hostile response would exhaust memory
    unchecked: list[Damage] = Field(default=[], fail_fast=True)

    @property
    def ok(self) -> bool:
        """Whether everything was checked and is intact."""
        return not self.damage and not self.unchecked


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

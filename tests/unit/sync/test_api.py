"""The blocking API has the members and signatures of the asyncio API."""

import inspect
import re
from dataclasses import fields, is_dataclass
from typing import Any

import pytest

import unibus
from unibus import admin, queues, sync

PAIRS: list[tuple[Any, Any]] = [
    (unibus.Client, sync.Client),
    (unibus.LazyClient, sync.LazyClient),
    (unibus.Room, sync.Room),
    (unibus.Message, sync.Message),
    (unibus.Decision, sync.Decision),
    (unibus.Request, sync.Request),
    (unibus.PublishFuture, sync.PublishFuture),
    (unibus.IdempotentSender, sync.IdempotentSender),
    (unibus.Spool, sync.Spool),
    (admin.Admin, sync.Admin),
    (admin.Devices, sync.Devices),
    (queues.Queue, sync.Queue),
    (queues.Job, sync.Job),
    (queues.JobMessage, sync.JobMessage),
]
# The deliberate differences. In addition, every iterator takes `timeout`.
ADDED_MEMBERS = {
    "Client": {"aio", "close", "closed", "run"},
    "Room": {"client"},
    "PublishFuture": {"result"},
    "Spool": {"close"},
}
CHANGED_TYPES = {"Queue.work": {"handler", "stop"}, "Admin.backup": {"check"}}


def members(cls: type) -> set[str]:
    names = set(dir(cls))
    if is_dataclass(cls):
        names |= {field.name for field in fields(cls)}
    else:
        names |= set(re.findall(r"self\.(\w+)(?::.*)? =", inspect.getsource(cls.__init__)))  # type: ignore[misc]
    return {name for name in names if not name.startswith("_")}


def spell(annotation: object) -> str:
    """Name a type without its modules, so that both `Message` classes are equal."""
    text = annotation.__name__ if type(annotation) is type else str(annotation)
    return re.sub(r"(\w+\.)+", "", text).replace("AsyncGenerator", "Generator").replace("None, None]", "None]")


def parameters(function: Any) -> dict[str, tuple[object, ...]]:
    return {
        name: (item.kind, "callable" if callable(item.default) else item.default, spell(item.annotation))
        for name, item in inspect.signature(function).parameters.items()
    }


@pytest.mark.parametrize(("original", "blocking"), PAIRS, ids=lambda cls: cls.__name__)
def test_members_and_signatures_match(original: Any, blocking: Any) -> None:
    assert members(blocking) == members(original) | ADDED_MEMBERS.get(original.__name__, set())
    for name in members(original):
        label = f"{original.__name__}.{name}"
        source, copy = getattr(original, name, None), getattr(blocking, name, original)
        if isinstance(source, property) and copy is not source:
            declared = (
                copy.fget.__annotations__["return"] if isinstance(copy, property) else blocking.__annotations__[name]
            )
            assert spell(declared) == spell(source.fget.__annotations__["return"]), label
        if not inspect.isfunction(source):
            continue
        assert not inspect.iscoroutinefunction(copy), label
        expected, actual = parameters(source), parameters(copy)
        result = spell(source.__annotations__["return"])
        assert spell(copy.__annotations__["return"]) == result, label
        if result.startswith("Generator"):
            assert actual.pop("timeout")[1] is None, label
            assert source.__code__.co_qualname.startswith("fail_after_cancel"), label
            assert inspect.isfunction(copy), label
            assert copy.__code__.co_qualname.startswith("fail_after_interrupt"), label
        elif hasattr(copy, "__wrapped__") and any(re.search(rf"\b{cls.__name__}\b", result) for cls, _ in PAIRS):
            convert = inspect.getclosurevars(copy).nonlocals["convert"]
            assert not convert.__qualname__.startswith("_blocking"), f"{label} returns an asyncio object"
        if label == "Queue.work":
            del actual["options"]
            for option, annotation in sync.WorkOptions.__annotations__.items():
                actual[option] = (*expected[option][:2], spell(annotation))
        for parameter in CHANGED_TYPES.get(label, ()):
            actual[parameter], expected[parameter] = actual[parameter][:2], expected[parameter][:2]
        assert actual == expected, label


def test_every_public_class_with_coroutines_has_a_blocking_one() -> None:
    exported = [getattr(module, name) for module in (unibus, admin, queues) for name in module.__all__]
    classes = {cls for cls in exported if inspect.isclass(cls) and inspect.getmembers(cls, inspect.iscoroutinefunction)}
    assert classes - {original for original, _ in PAIRS} == {unibus.Bot}  # `Bot.run` blocks

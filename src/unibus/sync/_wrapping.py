"""Turns the methods, attributes and iterators of an asyncio object into blocking ones."""

# ruff: noqa: SLF001 - the blocking classes share their thread

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import AbstractAsyncContextManager, suppress
from functools import wraps
from operator import attrgetter
from typing import Any, Concatenate

from unibus.errors import InvalidInputError
from unibus.sync._loop_thread import LoopThread


class _Wrapper[A]:
    def __init__(self, thread: LoopThread, aio: A) -> None:
        self._thread = thread
        self._aio = aio


def _blocking[A, **P, T](
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Wrapper[A], P], T]:
    return _converted(method, lambda _, result: result)


def _converted[A, **P, T, R](
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]], convert: Callable[[Any, T], R]
) -> Callable[Concatenate[_Wrapper[A], P], R]:
    """Wrap a coroutine method. `convert` is called with the wrapper and the result."""

    @wraps(method)
    def call(self: _Wrapper[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return convert(self, self._thread.run(method(self._aio, *args, **kwargs)))

    return call


def _in_loop[A, **P, T](method: Callable[Concatenate[A, P], T]) -> Callable[Concatenate[A, P], Coroutine[Any, Any, T]]:
    """Make a plain method run in the loop, which may otherwise change the state that it reads."""

    @wraps(method)
    async def call(self: A, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(self, *args, **kwargs)

    return call


class _Attribute:
    """Reads the asyncio object's attribute of the same name, in the loop if possible."""

    def __set_name__(self, _: type, name: str) -> None:
        self._read = attrgetter(name)

    def __get__(self, wrapper: _Wrapper[Any] | None, _: type) -> Any:
        if wrapper is None:
            return self
        if wrapper._thread.explain_refusal():
            return self._read(wrapper._aio)
        return wrapper._thread.run(_in_loop(self._read)(wrapper._aio))


_attribute: Callable[[], Any] = _Attribute


def _iterate[T](thread: LoopThread, items: AsyncGenerator[T], timeout: float | None) -> Generator[T]:
    lock = asyncio.Lock()  # after Ctrl-C, `close` must wait for the cancelled `read`

    async def read() -> T | None:
        async with lock, asyncio.timeout(timeout):
            return await anext(items, None)

    async def close() -> None:
        async with lock:
            await items.aclose()

    try:
        while (item := thread.run(read())) is not None:
            yield item
    finally:
        with suppress(InvalidInputError):  # the client is closed, or its own thread is collecting this generator
            thread.run(close())


def _open_in_thread[A, T](context: AbstractAsyncContextManager[A], wrap: Callable[[LoopThread, A], T]) -> T:
    thread = LoopThread()
    try:
        return wrap(thread, thread.run(thread.stack.enter_async_context(context)))
    except BaseException:
        thread.close()
        raise

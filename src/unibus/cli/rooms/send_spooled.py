"""`unibus send --spool`: feeds the library's spool, and reports how much of the input is saved."""

import asyncio
from collections.abc import AsyncIterator, Callable
from itertools import groupby
from pathlib import Path

import unibus
from unibus.cli.context import CliContext, import_client, report_first_contact
from unibus.cli.log_handler import enable_wait_notice
from unibus.cli.output import print_note
from unibus.errors import TooLargeError
lazy from unibus.client._sending.batching import MAX_MESSAGE_BYTES
lazy from unibus.client.spool.spool import SpoolTotals, observe_spool_room, pipe_to_spool, spool_totals


class SpooledSend:
    """One run of the command.

    Attributes:
        totals: What the run has saved and sent, or None if the spool could not be opened.
        is_input_saved: Whether the input was read to its end, and saved except for its oversized lines.
    """

    def __init__(self, cli: CliContext, on_open: Callable[[unibus.Room], None]) -> None:
        self.totals: SpoolTotals | None = None
        self.is_input_saved = False
        self._cli = cli
        self._on_open = on_open
        self._skipped_count = 0

    async def run(
        self, room: str, path: Path, batches: AsyncIterator[list[bytes]], *, patience: float | None, is_stream: bool
    ) -> None:
        """Save `batches` in the spool at `path`, and send until they are stored or `patience` is spent."""
        enable_wait_notice()
        import_client()
        spool = None
        try:
            async with unibus.spool(
                room, path, patience=patience, profile=self._cli.profile, on_first_contact=report_first_contact
            ) as spool:
                observe_spool_room(spool, self._on_open)
                if is_stream:
                    await pipe_to_spool(spool, self._skip_oversized(batches))
                else:
                    await _send_single(spool, batches)
                self.is_input_saved = True
        finally:
            if spool is not None:
                self.totals = spool_totals(spool)
                self._report_unsaved(self.totals.saved, is_stream=is_stream)
        if self._skipped_count:
            raise TooLargeError(f"lines that were skipped because they are too long: {self._skipped_count}")

    async def _skip_oversized(self, batches: AsyncIterator[list[bytes]]) -> AsyncIterator[list[bytes]]:
        """Leave out oversized lines, and report each once the lines before it are saved."""
        limit = MAX_MESSAGE_BYTES
        line_count = 0
        async for batch in batches:
            await asyncio.sleep(0)  # discarding a long line of a regular file would never yield to the sender
            for is_oversized, group in groupby(batch, key=lambda line: len(line) > limit):
                lines = list(group)
                if is_oversized:
                    for number in range(line_count + 1, line_count + len(lines) + 1):
                        print_note(f"skipped line {number}, because a message is at most {limit} bytes")
                    self._skipped_count += len(lines)
                else:
                    yield lines
                line_count += len(lines)

    def _report_unsaved(self, saved_count: int, *, is_stream: bool) -> None:
        if is_stream and not self.is_input_saved:
            print_note(f"standard input was saved up to line {saved_count + self._skipped_count}, and no further")
        elif not is_stream and not saved_count:
            print_note("the new message was not saved")


async def _send_single(spool: unibus.Spool, batches: AsyncIterator[list[bytes]]) -> None:
    [message] = await anext(batches)
    if len(message) > MAX_MESSAGE_BYTES:
        raise TooLargeError(f"a message is at most {MAX_MESSAGE_BYTES} bytes: split it, or send it with --file")
    await spool.send(message)

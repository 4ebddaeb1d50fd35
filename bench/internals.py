"""Access to the client's private components, for benchmarks that time a single step."""

from unibus.client.bus import Bus
from unibus.client.context import ClientContext


def context_of(bus: Bus) -> ClientContext:
    return bus._context  # noqa: SLF001 - the purpose of this module

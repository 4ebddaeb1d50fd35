"""Test a bot on a real, temporary bus: python -m pytest examples/test_echo.py."""

from examples.echo import bot

from unibus.testing import TemporaryBus

pytest_plugins = ["unibus.testing"]


def test_echo(unibus_bus: TemporaryBus) -> None:
    with unibus_bus.run_bot(bot, "bob"):
        sent = unibus_bus.room.send("/echo hello")
        reply = next(unibus_bus.room.messages(sent, timeout=60))
    assert (reply.handle, reply.text, reply.reply_to) == ("bob", "hello", sent.id)

"""A bot is a Python program that answers commands, even those that were sent while it was away."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import unibus
from tests.stories.helpers import create_room, invite, load_profile
from tests.support.cli import CliUser
from tests.support.questions import wait_for_text


@asynccontextmanager
async def run_bot(profile: unibus.Profile) -> AsyncIterator[None]:
    bot = unibus.Bot()

    @bot.command("hello")
    async def hello(message: unibus.Message, _text: str) -> None:
        await message.reply(f"Hello, {message.handle}!")

    @bot.command("add")
    async def add(message: unibus.Message, text: str) -> None:
        total = sum(int(word) for word in text.split())
        await message.reply(f"That makes {total}.")

    ready = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(bot.serve(profile, on_ready=ready.set))
        await ready.wait()
        yield
        serving.cancel()


async def test_bot_answers_and_catches_up(alice: CliUser) -> None:
    helper = load_profile(invite(alice, "helper"))
    create_room(alice, "lab", "helper")

    async with unibus.connect(profile=load_profile(alice)) as client:
        lab = await client.room("lab")

        async with run_bot(helper):
            await lab.send("/hello")
            greeting = await wait_for_text(lab, "Hello")
        assert greeting.handle == "helper"
        assert greeting.text == "Hello, alice!"

        await lab.send("/add 19 23")
        async with run_bot(helper):
            answer = await wait_for_text(lab, "That makes")
        assert answer.text == "That makes 42."

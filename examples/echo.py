"""A bot that answers "/echo hello" with "hello"."""

import unibus

bot = unibus.Bot()


@bot.command("echo")
async def echo(message: unibus.Message, text: str) -> None:
    """Repeat the text."""
    await message.reply(text)


if __name__ == "__main__":
    bot.run()

"""A bot that answers `/ping`. Its arguments are a URL, an identity file and a state file."""

import sys

from unibus import Bot, Message

bot = Bot()


@bot.command("ping")
async def ping(message: Message, _text: str) -> None:
    await message.reply("pong")


if __name__ == "__main__":
    bot.run(url=sys.argv[1], identity=sys.argv[2], state=sys.argv[3])

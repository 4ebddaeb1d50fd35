"""A bot that replies to requests. Try it with ask.py."""

import unibus

bot = unibus.Bot("thermometer", rooms=["ops"])


@bot.on_request
async def measure(request: unibus.Request) -> str | None:
    if request.text == "temperature":
        return "21.5"
    await request.decline("unknown sensor")
    return None


if __name__ == "__main__":
    bot.run()

"""Serve each machine's latest report to Prometheus. Every user with the role "member" counts as a machine."""

import argparse
import asyncio
import logging
import sys
from contextlib import suppress
from functools import partial

from aiohttp import web
from prometheus_client import CollectorRegistry, Gauge, generate_latest

import unibus

HOST = "127.0.0.1"  # the reports are decrypted here, and a scrape needs no password
MAX_VALUE = 1e100  # one absurd reading must not turn a sum into infinity


def find_number(value: object, name: str) -> float | None:
    """Return the number or boolean under a dotted name, such as ENERGY.Power or meters.0.power, if there is one."""
    if isinstance(value, list):
        value = {str(index): item for index, item in enumerate(value)}
    if not isinstance(value, dict):
        return None
    number = value.get(name)
    if isinstance(number, int | float) and abs(number) < MAX_VALUE:
        return float(number)
    first, _, rest = name.partition(".")
    return find_number(value.get(first), rest) if rest else None


def parse_report(message: unibus.Message) -> object:
    try:
        return message.json()
    except unibus.errors.InvalidInputError:
        return None


def render_metrics(machines: list[str], latest: dict[str, unibus.Message], fields: list[str]) -> bytes:
    """Export only the named fields, so that no report can add a series."""
    registry = CollectorRegistry()  # a new registry forgets the machines that have left
    times = Gauge(
        "fleet_last_report_timestamp_seconds", "Time of the last report, or 0.", ["machine"], registry=registry
    )
    values = Gauge("fleet_report_value", "A field of the last report.", ["machine", "field"], registry=registry)
    for machine in machines:
        message = latest.get(machine)
        if message is None:  # without a series, the machine's alert would end when its last report expires
            times.labels(machine).set(0)
            continue
        times.labels(machine).set(message.sent_at.timestamp())
        report = parse_report(message)
        for field in fields:
            number = find_number(report, field)
            if number is not None:
                values.labels(machine, field).set(number)
    return generate_latest(registry)


async def serve(room_name: str, fields: list[str], port: int) -> None:
    async def scrape(_request: web.Request) -> web.Response:
        try:
            latest = await room.latest()
        except unibus.UnibusError as error:  # old values would make every machine look silent
            logging.getLogger(__name__).warning("cannot read %s: %s", room_name, error)
            return web.Response(status=503, text=str(error))
        machines = [handle for handle, role in room.members.items() if role == "member"]
        return web.Response(text=render_metrics(machines, latest, fields).decode())

    async with unibus.connect() as client:
        room = await client.room(room_name)
        app = web.Application()
        app.router.add_get("/metrics", scrape)
        runner = web.AppRunner(app, handler_cancellation=True)  # a scrape that has timed out stops its request
        await runner.setup()
        try:
            await web.TCPSite(runner, HOST, port).start()
            print(f"serving http://{HOST}:{port}/metrics", flush=True)
            await asyncio.Event().wait()
        finally:
            await runner.cleanup()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "fields", nargs="*", metavar="FIELD", help="a number to export, such as free_gb or ENERGY.Power"
    )
    parser.add_argument("--room", default="fleet", help="the room of the reports (default: %(default)s)")
    parser.add_argument("--port", type=int, default=8490, help="the port on loopback (default: %(default)s)")
    options = parser.parse_args()
    try:
        with suppress(KeyboardInterrupt):
            asyncio.run(unibus.retry_outages(partial(serve, options.room, options.fields, options.port)))
    except (unibus.UnibusError, OSError, OverflowError) as error:
        sys.exit(f"cannot serve the metrics of {options.room}: {error}")


if __name__ == "__main__":
    main()

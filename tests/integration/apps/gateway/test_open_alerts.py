"""When a source's alert pages again, and when it ends."""

import asyncio
import re

import pytest

from tests.support.checks import add_source
from tests.support.gateway import serve_gateway
from tests.support.paths import ROOT
from tests.support.polling import eventually
from unibus import Alert, connect
from unibus.apps._sources.tokens import Token

URGENT = {"Priority": "urgent"}


async def test_the_tutorials_line_keeps_its_acknowledgement_and_a_plain_urgent_one_does_not(app_bus):
    tutorial = (ROOT / "docs/start/alerts.md").read_text()
    command = re.search(r"```sh\n(.*?)```", tutorial, re.DOTALL)[1]
    headers = dict(re.findall(r'-H "([\w-]+): ([^"]+)"', command))
    without_status = {name: value for name, value in headers.items() if name != "Status"} | {"Sequence-ID": "other"}
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        async with serve_gateway(app_bus, source.secret) as http:
            for request, stays_acknowledged in ((headers, True), (without_status, False)):
                await http.post(f"/{source.name}", data="/var has 2% left", headers=request)
                await (await source.open_alerts())[-1].message.reply("ack")
                await http.post(f"/{source.name}", data="/var has 2% left", headers=request)
                assert bool((await source.open_alerts())[-1].acknowledgement) == stays_acknowledged


@pytest.mark.parametrize("is_running", [True, False])
async def test_revoking_a_source_resolves_only_its_alerts(app_bus, is_running):
    async def revoke():
        await asyncio.to_thread(app_bus.app.run_ok, "gateway", "token", "revoke", source.name)

    async def wait_for_the_others_alone():
        async def are_others_left():
            return [state.message.text for state in await source.open_alerts()] == ["other token", "member"]

        await eventually(are_others_left)

    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        path = f"/{source.name}"
        other = source.gateway.tokens.add(Token(name=f"{source.name}-2", write={source.name: source.room.id}))
        async with serve_gateway(app_bus, source.secret) as http:
            await http.post(f"{path}/disk", data="firing", headers=URGENT | {"Status": "firing"})
            await http.post(f"{path}/fan", data="no status", headers=URGENT)
            await http.post(path, data="no sequence id", headers=URGENT)
            await http.post(f"{source.ping_path}/fail")
            await http.post(f"{path}/disk", data="other token", headers=URGENT | {"Authorization": f"Bearer {other}"})
            await source.room.send(Alert("member", sequence_id="disk", status="firing"), source=source.name)
            assert len(await source.open_alerts()) == 6
            if is_running:
                await revoke()
                await wait_for_the_others_alone()
        if not is_running:
            await revoke()
            async with serve_gateway(app_bus, other):
                await wait_for_the_others_alone()


async def test_a_token_that_is_created_again_keeps_its_alerts(app_bus):
    async with connect(app_bus.url, app_bus.ada) as ada:
        source = await add_source(app_bus, ada)
        tokens = source.gateway.tokens
        async with serve_gateway(app_bus, source.secret) as http:
            await http.post(f"/{source.name}/disk", data="full", headers=URGENT)
        tokens.revoke(source.name)
        secret = tokens.add(Token(name=source.name, write={source.name: source.room.id}))
        async with serve_gateway(app_bus, secret):
            await eventually(lambda: not tokens.list_revocations())
        assert len(await source.open_alerts()) == 1

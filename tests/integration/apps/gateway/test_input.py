"""The gateway reads what senders really post: other encodings, extra slashes and truncated groups."""

import asyncio
import json
from urllib.parse import quote, urlencode

import aiohttp
import pytest
from hypothesis import HealthCheck, given, settings
from yarl import URL

from tests.support.gateway import run_gateway
from tests.support.saved_text import POWERSHELL, saved_lines

TEXT = "Sicherung läuft nicht"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.fixture(scope="module")
def gateway(app_bus):
    with run_gateway(app_bus.app, "--timeout", "60", "--rate", "0") as url:
        yield url, app_bus.add_token("writer", "--write", "ops")


def open_session(gateway):
    url, token = gateway
    return aiohttp.ClientSession(url, headers={"Authorization": f"Bearer {token}"})


@pytest.fixture
async def http(gateway):
    async with open_session(gateway) as session:
        yield session


async def request(http, method, url, **options):
    async with http.request(method, url, **options) as response:
        assert response.status == 200, await response.text()
        return await response.json()


@settings(derandomize=True, deadline=None, max_examples=25, suppress_health_check=[HealthCheck.too_slow])
@given(saved=saved_lines())
def test_each_form_of_a_body_gives_the_same_alert(gateway, saved):
    form, lines = saved
    title = lines[0]

    async def post_each_format():
        async with open_session(gateway) as http:

            def post(path, fields):
                body = form.save(json.dumps(fields, ensure_ascii=False, indent=1) + "\n")
                return request(http, "POST", path, data=body)

            text = await request(http, "POST", "/ops", data=form.save("\n".join(lines)))
            assert (text["message"].splitlines(), "attachment" in text) == (lines, False)
            for path in ("/", "/ops"):
                event = await post(path, {"topic": "ops", "title": title, "priority": 5})
                assert (event["title"], event["priority"]) == (title, 5)
            assert (await post("/message", {"title": title}))["title"] == title
            assert (await post("/ops/grafana", {"alerts": [{"labels": {"alertname": title}}]}))["title"] == title
            assert (await post("/ops?tpl=yes&t={{.name}}", {"name": title}))["title"] == title

    asyncio.run(post_each_format())


@pytest.mark.parametrize("content_type", ["text/plain", "text/plain; charset=utf-8"])
@pytest.mark.parametrize("text", ["Größe überschritten", "сбой", "❌ failed\b"])
async def test_a_cut_character_damages_only_itself(http, text, content_type):
    body = f"ä {text} ä".encode()[1:-1]
    event = await request(http, "POST", "/ops", data=body, headers={"Content-Type": content_type})
    assert (event["message"], "attachment" in event) == (f"¤ {text} Ã", False)


async def test_forms_queries_and_headers_in_windows_1252(http):
    fields = {"message": f"{TEXT} €"}
    escaped = urlencode(fields, encoding="windows-1252")
    multipart = aiohttp.FormData(default_to_multipart=True)
    multipart.add_field("message", aiohttp.BytesPayload(f"{TEXT} €".encode("windows-1252")))
    for body in (escaped.encode(), f"message={TEXT} €\r\n".encode("windows-1252")):
        assert (await request(http, "POST", "/message", data=body, headers=FORM))["message"] == fields["message"]
    assert (await request(http, "POST", "/message", data=multipart))["message"] == fields["message"]
    for path in ("/message", "/ops"):
        event = await request(http, "POST", URL(f"{path}?{escaped}", encoded=True))
        assert event["message"] == fields["message"]


@pytest.mark.parametrize("charset", ["koi8-r", "utf-16le"])
async def test_a_declared_charset_wins(http, charset):
    headers = {"Content-Type": f"text/plain; charset={charset}"}
    assert (await request(http, "POST", "/ops", data="диск".encode(charset), headers=headers))["message"] == "диск"


async def test_a_file_keeps_its_bytes(http, ops, tmp_path):
    saved = POWERSHELL.save(f"{TEXT}\n")
    event = await request(http, "POST", "/ops?filename=log.txt", data=saved)
    await ops.get_blob(event["attachment"]["id"], tmp_path / "log")
    assert (tmp_path / "log").read_bytes() == saved


async def test_punctuation_in_a_string_is_not_counted_as_values(http):
    markdown = '- [a](b), "c", {d}\\\n' * 40_000
    event = await request(http, "POST", "/", json={"topic": "ops", "title": "Report", "message": markdown})
    assert (event["title"], event["attachment"]["size"]) == ("Report", len(markdown))


async def test_extra_slashes_are_ignored(http, gateway):
    url, _ = gateway
    async with aiohttp.ClientSession(headers=http.headers) as absolute:
        for path in ("/ops/", "//ops", "/ops//disk/", "//", "/ops/message/"):
            event = await request(absolute, "POST", f"{url}{path}?title=slash", json={"topic": "ops", "message": "x"})
            assert (event["title"], event["message"]) == ("slash", "x"), path
        async with absolute.put(f"{url}/ops//clear") as response:  # a script's variable for the id was empty
            assert response.status == 404


async def test_a_failure_is_reported_with_a_final_slash(app_bus, http, ops):
    (token,) = app_bus.app.run_json("gateway", "token", "add", "backup", "--write=ops", "--expect=1d")
    path = f"{URL(token['ping_url']).path}/fail/?msg={quote('Größe', encoding='windows-1252')}"
    async with http.post(URL(path, encoded=True), data=POWERSHELL.save(f"{TEXT}\n")) as response:
        assert response.status == 200
    assert f"Größe\n{TEXT}" in (await ops.history(1))[0].text


@pytest.mark.parametrize("verb", ["clear", "read", "delete"])
async def test_a_link_resolves_a_series(http, ops, verb):
    await request(http, "GET", f"/ops/door/{verb}")
    (message,) = await ops.history(1)
    assert (message.alert.sequence_id, message.alert.status) == ("door", "resolved")
    assert message.headers["ntfy-event"] == ("message_delete" if verb == "delete" else "message_clear")


@pytest.mark.parametrize("sender", ["alertmanager", "grafana"])
async def test_a_truncated_group_stays_open_at_its_priority(http, ops, sender):
    async def notify(status, severity, truncated):
        alerts = [{"status": status, "labels": {"instance": host, "severity": severity}} for host in "ab"]
        group = {"status": status, "groupKey": sender, "alerts": alerts, "truncatedAlerts": truncated}
        await request(http, "POST", f"/ops/{sender}", json=group)
        (message,) = await ops.history(1)
        return message.alert.status, message.alert.priority, "close this alert by hand" in message.text

    assert await notify("firing", "critical", 3) == ("firing", 5, True)
    assert await notify("resolved", "critical", 3) == ("firing", 5, True)
    assert await notify("firing", "warning", 1) == ("firing", 5, True)
    assert await notify("resolved", "warning", 0) == ("resolved", 2, False)
    assert await notify("firing", "warning", 1) == ("firing", 4, True)


async def test_a_priority_with_a_decimal_point_keeps_its_urgency(http):
    event = await request(http, "POST", "/", json={"topic": "ops", "message": "x", "priority": 5.0})
    assert (event["message"], event["priority"]) == ("x", 5)

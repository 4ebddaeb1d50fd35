"""A bus with a queue's declaration and a keyed job, and a web interface with a draft and an unsent message."""

import json
from contextlib import suppress
from urllib.error import HTTPError

import unibus.sync
from tests.frozen import scenario
from tests.frozen.scenario import CURRENT, Home, fetch
from tests.support.polling import wait_until

SUBMIT = "queue submit orders --queue billing --no-wait"
ATTACHMENT = b"kept with the message"


def create(home: Home) -> None:
    home.run("init ada --token-file ../data/bootstrap-token")
    (invite,) = home.run("user invite --handle billing")
    home.run(f"join {invite['token']}", "billing")
    (room,) = home.run("room create chat")
    home.run("room create orders")
    home.run("room add orders billing")
    home.run("queue workers orders --queue billing --ordered billing")
    home.run(f"{SUBMIT} --idempotency-key order-1 first")
    home.run(f"{SUBMIT} second")
    home.add_device("reader")

    offline = Home(home.path, "http://127.0.0.1:1", [CURRENT])
    with scenario.run_ui(offline) as (origin, token):
        draft = {"id": "tab", "room": room["room"], "text": "half written"}
        wait_until(lambda: _try_post(f"{origin}/api/drafts", token, draft))
        fetch(f"{origin}/api/outbox/files?id=unsent", token, ATTACHMENT)
        message = {"id": "unsent", "room": room["room"], "text": "written offline", "name": "notes.txt"}
        fetch(f"{origin}/api/outbox/messages", token, json.dumps(message).encode())


def _try_post(url: str, token: str, body: object) -> bool:
    with suppress(HTTPError):  # the interface has not opened its profile yet
        fetch(url, token, json.dumps(body).encode())
        return True
    return False


def check(home: Home) -> None:
    _check_queue(home)
    with scenario.run_ui(home) as (origin, token):
        scenario.wait_for_state(origin, token)
        assert [draft["text"] for draft in json.loads(fetch(f"{origin}/api/drafts", token))] == ["half written"]
        (message,) = home.run("tail chat --since start --limit 1")
    assert message["text"] == "written offline"
    home.run("blob get chat notes.txt")
    assert (home.path / "notes.txt").read_bytes() == ATTACHMENT


def _check_queue(home: Home) -> None:
    (declaration,) = home.run("queue workers orders --queue billing")
    assert (declaration["workers"], declaration["ordered"]) == (["billing"], True)
    with unibus.sync.connect(home.url, home.path / "reader.nk") as client:
        jobs = [(job.text, job.idempotency_key) for job in client.room("orders").history()]
    assert jobs == [("first", "order-1"), ("second", None)]
    worker = "work orders --queue=billing --ordered --since=start -- tr a-z A-Z"  # the stored jobs are old by now
    with home.running("billing", *worker.split()):
        texts = [line["text"] for line in home.run("tail orders --since start --limit 4")]
    assert texts == ["first", "second", "FIRST", "SECOND"]

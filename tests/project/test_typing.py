"""Type checkers reject misspelled names and options, and accept the examples."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

EXAMPLES = Path(__file__).parents[2] / "examples"
PROGRAM = """\
from typing import Any, assert_type

import unibus.admin
from unibus import sync

client = sync.connect(profile="work")
room = client.room("ops")
assert_type(room.history(limit=1)[0].reply("hello"), unibus.Receipt)
assert_type(next(room.messages()).delete(), int)
assert_type(client.rooms()[0].queue("jobs"), sync.Queue)
assert_type(room.send_nowait("hello").result(), unibus.Receipt)
assert_type(client.admin.invite_user(role="admin"), unibus.admin.InviteToken)
assert_type(room.queue("jobs").submit({"order": 17}, idempotency_key="order-17"), sync.Message | None)
assert_type(next(room.queue("jobs").jobs()).message, sync.Message)
assert_type(room.queue("jobs").retry(), list[sync.Job])
assert_type(room.ask("Deploy?").reply, sync.Message | None)
assert_type(room.wait_for_decision("id").reply, sync.Message | None)
assert_type(room.frame_messages("17.0"), list[sync.Message])
assert_type(room.idempotent_sender(), sync.IdempotentSender)
assert_type(client.create_room("ops"), sync.Room)
assert_type(client.direct("bob"), sync.Room)
assert_type(client.accept("ops"), sync.Room)
assert_type(room.request("bob", {"sensor": 1}), bytes)
room.signal([next(room.signals()).json()])
next(room.requests()).reply({"celsius": 21.5})
if attachment := room.history()[0].attachment:
    room.blob(attachment)
    room.delete_blob(room.get_blob(attachment, "copy"))


@unibus.Bot().on_request
async def forward(request: unibus.Request) -> dict[str, Any]:
    queue = (await client.aio.room("ops")).queue("jobs")
    assert_type(await queue.submit(request.json(), idempotency_key="order-17"), unibus.Message | None)
    return {}


room.request("bob", unibus.Alert("hello"))  # wrong
sync.connect(profle=3)  # wrong
room.messages(folow=1)  # wrong
room.send("hello", header={})  # wrong
room.nmae  # wrong
room.queue("jobs").work(print, atempts="x")  # wrong
client.devices.revoke(["laptop"])  # wrong
unibus.Bot().run(identiy="x")  # wrong
unibus.Mesage  # wrong
"""


@pytest.mark.slow
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
@pytest.mark.timeout(300)
def test_only_the_mistakes_are_reported(checker: str, tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "pyrightconfig.json").write_text('{"typeCheckingMode": "standard"}')
    shutil.copytree(EXAMPLES, tmp_path / "examples")
    options = ["--strict", "--explicit-package-bases"] if checker == "mypy" else ["--pythonpath", sys.executable]
    command = [sys.executable, "-m", checker, *options, "."]
    environment = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # no check for updates
    output = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout
    reported = set(re.findall(r"(\w+\.py):(\d+):.* error: ", output))
    expected = {("program.py", str(number)) for number, line in enumerate(PROGRAM.splitlines(), 1) if "# wrong" in line}
    assert reported == expected, output

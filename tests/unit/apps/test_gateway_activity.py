"""The gateway's record of what each token did last."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

from unibus._util.tasks import cancel_tasks
from unibus.apps._sources.status import StatusFile
from unibus.apps._sources.tokens import TokenStore
from unibus.apps.gateway.activity import ActivityLog


async def test_stopping_loses_no_change_whose_write_waits_for_a_thread(tmp_path):
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))
    release = threading.Event()
    loop.run_in_executor(None, release.wait)
    file = StatusFile(tmp_path / "status")
    activity = ActivityLog(file, TokenStore(tmp_path / "tokens"))

    activity.record_available(123)
    saving = asyncio.create_task(activity.run())
    for _ in range(5):
        await asyncio.sleep(0)
    await cancel_tasks(saving)
    release.set()
    await activity.save()

    assert file.load().available_at == 123

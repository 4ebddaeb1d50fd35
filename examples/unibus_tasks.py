"""A backend for Django's tasks framework, and its worker. The Python guide says how to set them up."""

# Django has no type annotations.
# mypy: disable-error-code="import-untyped, misc"
# pyright: reportIncompatibleMethodOverride=false

from collections.abc import Sequence
from datetime import datetime
from functools import cache, partial
from typing import Any

from django.core.management.base import BaseCommand
from django.db import close_old_connections
from django.tasks import task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued, task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json
from django.utils.module_loading import autodiscover_modules
from pydantic import BaseModel

import unibus.sync
from unibus.errors import JobError, NotFoundError, UnlistedWorkersError

STATUSES = {"waiting": "READY", "running": "RUNNING", "failed": "FAILED", "done": "SUCCESSFUL"}
declared_tasks: dict[str, Task] = {}


class Call(BaseModel):
    """A job's payload. Any member of the room can send one, so `task` is looked up, and never imported."""

    task: str
    args: list[Any]
    kwargs: dict[str, Any]

    def find_task(self) -> Task | None:
        """Return the declared task, after loading the `tasks` module of each installed app."""
        if self.task not in declared_tasks:
            autodiscover_modules("tasks")
        return declared_tasks.get(self.task)


@cache  # Django creates a backend for each thread
def connect(profile: str | None) -> unibus.sync.LazyClient:
    return unibus.sync.connect_lazily(profile=profile, timeout=5, send_timeout=5)


class UnibusBackend(BaseTaskBackend):
    """Stores each task as a job in the room `OPTIONS["ROOM"]`, in the queue that has the task's `queue_name`."""

    supports_async_task = True
    supports_defer = True
    supports_get_result = True

    def validate_task(self, task: Task) -> None:
        """Remember a task. Django calls this for each function that has the decorator `task`."""
        super().validate_task(task)
        declared_tasks.setdefault(task.module_path, task)

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: dict[str, Any]) -> TaskResult:
        """Return once the job is stored."""
        self.validate_task(task)
        call = Call.model_validate(normalize_json({"task": task.module_path, "args": args, "kwargs": kwargs}))
        job_id = self._open_queue(task.queue_name).enqueue(call, at=task.run_after)
        result = self._describe(task, call, job_id, "waiting", timezone.now())
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Look up a task's state and return value."""
        queue_name, _, job_id = result_id.partition(":")
        if self.queues and queue_name not in self.queues:
            raise TaskResultDoesNotExist(result_id)
        try:
            job = self._open_queue(queue_name).job(job_id)
        except UnlistedWorkersError:
            raise  # a mistake in the settings
        except NotFoundError as error:
            raise TaskResultDoesNotExist(result_id) from error
        call = job.message.json(Call)
        if (task := call.find_task()) is None:
            raise TaskResultDoesNotExist(result_id)
        reply: dict[str, Any] = job.reply.json() if job.reply else {"attempts": job.attempts, "value": None}
        task = task.using(queue_name=queue_name, backend=self.alias)
        result = self._describe(task, call, job_id, job.state, job.message.sent_at, reply["attempts"])
        if job.error:
            result.errors.append(TaskError(exception_class_path="builtins.Exception", traceback=job.error))
        object.__setattr__(result, "_return_value", reply["value"])  # as Django's own backends do
        return result

    def run(self, queue_name: str, job: unibus.sync.JobMessage) -> dict[str, Any]:
        """Make one attempt to run a job's task."""
        close_old_connections()
        call = job.json(Call)
        if (task := call.find_task()) is None:
            raise JobError(f"{call.task!r} is not a declared task", retry=False)
        task = task.using(queue_name=queue_name, backend=self.alias)
        result = self._describe(task, call, job.job_id, "running", job.sent_at, job.attempt)
        context = [TaskContext(task_result=result)] if task.takes_context else []
        task_started.send(type(self), task_result=result)
        value = normalize_json(task.call(*context, *call.args, **call.kwargs))
        object.__setattr__(result, "_return_value", value)
        object.__setattr__(result, "status", TaskResultStatus.SUCCESSFUL)
        task_finished.send(type(self), task_result=result)
        return {"attempts": job.attempt, "value": value}

    def _open_queue(self, name: str) -> unibus.sync.Queue:
        room = connect(self.options.get("PROFILE")).room(self.options["ROOM"])
        return room.queue(name, workers=self.options.get("WORKERS", ()))

    def _describe(
        self, task: Task, call: Call, job_id: str, state: str, enqueued_at: datetime, attempts: int = 0
    ) -> TaskResult:
        return TaskResult(
            task=task,
            id=f"{task.queue_name}:{job_id}",
            status=TaskResultStatus(STATUSES[state]),
            enqueued_at=enqueued_at,
            started_at=None,
            finished_at=None,
            last_attempted_at=None,
            args=call.args,
            kwargs=call.kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=["unibus"] * attempts,  # Django counts the attempts by this list
        )


class Command(BaseCommand):
    """The worker's management command."""

    help = "Run the tasks of one queue until Ctrl-C or SIGTERM."

    def add_arguments(self, parser: Any) -> None:
        """Declare the options."""
        parser.add_argument("--backend", default="default")
        parser.add_argument("--queue", default="default")
        parser.add_argument("--profile", help="The worker's profile, if it is not the backend's.")
        parser.add_argument("--concurrency", type=int, default=1)

    def handle(self, *_: object, **options: Any) -> None:
        """Run the worker."""
        backend = task_backends[options["backend"]]
        unibus.run_worker(
            backend.options["ROOM"],
            options["queue"],
            partial(backend.run, options["queue"]),
            workers=backend.options.get("WORKERS", ()),
            concurrency=options["concurrency"],
            profile=options["profile"] or backend.options.get("PROFILE"),
            since="start",
        )

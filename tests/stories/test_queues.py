"""`unibus work` turns any command into a worker. Jobs wait until a worker is free, and are retried if they fail."""

from tests.stories.helpers import create_room, in_background
from tests.support.cli import CliUser
from tests.support.cli_devices import history


def test_worker_runs_waiting_and_new_jobs(alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "jobs", "bob")
    alice.run_ok("send", "jobs", "good morning")

    with in_background(bob, "work", "jobs", "--queue", "upper", "--", "tr", "a-z", "A-Z"):
        result = alice.run("queue", "submit", "jobs", "--queue", "upper", "--worker", "bob", "ship it")

    assert result.status == 0
    assert result.out.strip() == "SHIP IT"
    assert "GOOD MORNING" in history(alice, "jobs")


def test_owner_hands_a_queue_over_to_another_user(alice: CliUser, bob: CliUser) -> None:
    create_room(alice, "mail", "bob")
    work = ("work", "mail", "--queue", "send", "--", "sed", "s/^/sent /")
    with in_background(alice, *work):
        assert alice.run_ok("queue", "submit", "mail", "--queue", "send", "a trial") == "sent a trial\n"

    assert "queue 'send' is run by alice" in bob.run_error(*work)
    declared = alice.run_ok("queue", "workers", "mail", "--queue", "send", "bob")
    assert declared.startswith("queue send is run by bob")

    with in_background(bob, *work):
        assert alice.run_ok("queue", "submit", "mail", "--queue", "send", "the news") == "sent the news\n"
    assert history(alice, "mail").count("sent a trial") == 1
    assert bob.run_ok("queue", "workers", "mail", "--queue", "send") == declared


def test_ordered_queue_retries_in_place_and_parks_bad_data(alice: CliUser) -> None:
    create_room(alice, "events")
    apply = """read -r event; echo "$event" >> applied
    case $event in flaky) test "$UNIBUS_JOB_ATTEMPT" = 7 ;; bad) exit 65 ;; esac"""
    alice.run_ok("send", "events", stdin=b"flaky\nbad\n")

    work = ("work", "events", "--queue", "billing", "--backoff", "0")
    with in_background(alice, *work, "--ordered", "--", "sh", "-c", apply):
        alice.run_ok("queue", "submit", "events", "--queue", "billing", "last")
        assert "would break the order" in alice.run_error(*work, "--", "true")

    assert (alice.home / "applied").read_text().split() == ["flaky"] * 7 + ["bad", "last"]
    assert [job["state"] for job in alice.run_json("queue", "show", "events", "--queue", "billing")] == ["failed"]
    assert "in order" not in alice.run_ok("queue", "workers", "events", "--queue", "billing", "--unordered")


def test_failed_job_is_retried(alice: CliUser) -> None:
    create_room(alice, "builds")
    fail_once = "if [ -e tried ]; then echo built; else touch tried; exit 1; fi"

    with in_background(alice, "work", "builds", "--queue", "make", "--backoff", "0", "--", "sh", "-c", fail_once):
        result = alice.run("queue", "submit", "builds", "--queue", "make", "version 2")

    assert result.status == 0
    assert result.out.strip() == "built"

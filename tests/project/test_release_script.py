"""`make release` continues after the last step that passed on the same commit."""

import shutil
import subprocess

import pytest

from tests.support.paths import ROOT

STEPS = ["check", "site", "test-wheel", "test", "test-compat", "test-system", "dist"]
MAKE = """#!/bin/sh
echo "$1" >>../steps
[ "$1" != "$EDITING" ] || echo edited >>source
[ "$1" != "$FAILING" ]
"""
COMMIT = "git add . && git -c user.name=test -c user.email=test@example.com commit --quiet --message change"


@pytest.fixture
def run(tmp_path):
    """Runs a shell script in a repository whose `make` only notes its target. Returns the status and the targets."""
    checkout = tmp_path / "checkout"
    (checkout / "scripts").mkdir(parents=True)
    shutil.copy(ROOT / "scripts/release", checkout / "scripts")
    (checkout / ".gitignore").write_text("build/\n")
    (tmp_path / "make").write_text(MAKE)
    (tmp_path / "make").chmod(0o700)

    def run_script(script):
        steps = tmp_path / "steps"
        steps.write_text("")
        environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
        result = subprocess.run(["/bin/sh", "-c", script], cwd=checkout, env=environment, check=False)
        return result.returncode, steps.read_text().split()

    assert run_script(f"git init --quiet && {COMMIT}") == (0, [])
    return run_script


def test_repeated_run_continues_at_the_failed_step(run):
    assert run("FAILING=test scripts/release") == (1, STEPS[:4])
    assert run("scripts/release") == (0, STEPS[3:])


def test_new_commit_begins_again(run):
    assert run("scripts/release") == (0, STEPS)
    assert run(f"touch source && {COMMIT} && scripts/release") == (0, STEPS)


def test_step_does_not_count_if_the_files_changed_meanwhile(run):
    assert run("EDITING=site scripts/release") == (1, STEPS[:2])
    assert run("scripts/release") == (1, [])
    assert run("rm source && scripts/release") == (0, STEPS[1:])

"""Runs a full-screen program in tmux, which renders the screen as a person would see it."""

import shlex
import subprocess
from pathlib import Path

from tests.support.polling import wait_until


class Terminal:
    """A tmux server of its own. `output` is a file with all that the program wrote, including escape sequences."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.output = directory.parent / "terminal-output"
        self._directory = directory
        self._environment = environment

    def start(self, command: list[str]) -> None:
        self.output.touch()
        self._tmux("new-session", "-d", "-x", "200", "-y", "60", *command)
        self._tmux("pipe-pane", f"cat >{shlex.quote(str(self.output))}")

    def close(self) -> None:
        self._tmux("kill-server")

    def screen(self) -> str:
        return self._tmux("capture-pane", "-p")

    def wait_for(self, text: str) -> None:
        wait_until(lambda: text in self.screen(), self.screen)

    def accept(self, prompt: str, key: str = "Enter") -> None:
        """Choose one of a prompt's options. Agents ignore a key that comes right after the prompt has appeared."""

        def press_key() -> bool:
            self._tmux("send-keys", key)
            return prompt not in self.screen()

        self.wait_for(prompt)
        wait_until(press_key, self.screen)

    def _tmux(self, *arguments: str) -> str:
        command = ["tmux", "-S", "../tmux.socket", *arguments]  # an absolute path could be too long for a socket
        return subprocess.check_output(command, cwd=self._directory, env=self._environment, text=True)

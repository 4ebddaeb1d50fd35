"""Follows the README and the first pages as a reader would, and checks what each command prints.

Run `python -m scripts.tutorial [PAGE ...]`. It needs only the standard library, and takes `unibus`,
`unibus-membershipd` and `python` from PATH, so it can test any installation. Every command runs on a pseudo-terminal.

In a page:

- A `console` block has commands after `$ `, each followed by its output. Within a line, `…` stands for any text. On a
  line of its own, it stands for details: indented lines, log lines at the level "info" and QR codes, but no warning.
- An `sh` block has commands that only have to succeed.
- A `python` or `json` block is saved under the name that ends the sentence before it.
- `<!-- test: ... -->` holds one of these instructions:

    keeps running    The next block's last command does not exit. Its output so far is compared.
    finishes         The next block's command is one that kept running. All of its output is compared.
    eventually       The next block's last command is repeated until its output matches.
    not run, WHY     The next block is skipped.
    as NAME          The rest of the page happens in another home directory.
    stop COMMAND     Press Ctrl-C.
    do ACTION        Do what the page asks for outside the terminal; see `ACTIONS`.
"""

import asyncio
import json
import os
import pty
import re
import select
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import termios
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).parent.parent
START = ("run-a-bus", "approval", "invited", "phone", "phone-only", "bot", "jobs", "agent")
PAGES = (ROOT / "README.md", ROOT / "docs/install.md", *(ROOT / f"docs/start/{name}.md" for name in START))
TIMEOUT = 120  # seconds for one step
PHONE_ORIGIN = "https://laptop.example.ts.net"
HOST_ORIGIN = f"{PHONE_ORIGIN}:8443"
NODE = "unibus-membershipd"

NOT_RUN = ("make test", "source ")  # the first needs the checkout, and PATH replaces the second
RUN_ONCE = {NODE, "unibus init alice"}  # a reader of the README is told to skip them
VARIABLE = {
    "time": r"\b(?:\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d(?:,\d{3})?\b",
    "version": r"\d+\.\d+\.\d+\S* \(build \w+\)",
    "bus id": r"(?<=bus )[\w-]{43}(?!\S)",
    "room id": r"\b[a-z2-7]{26}\b",
    "position": r"(?<=^sent )\d+\.\d+$",
    "interface": r"http://127\.0\.0\.1:\d+(?=/#token=)",
    "recovery code": r"\b(?:[A-Z2-7]{5}-){7}[A-Z2-7]{5}\b",
    "pairing code": r"(?<=and type )[A-Z\d-]+$",
    "invite": r"unibus1\.\S+",
}
"""What differs between runs. Ports and the temporary directory are translated by `Reader`."""

_ESCAPE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")
_DETAILS = r"(?:(?:[ █▀▄].*|\S+ \[info .*)?\n)*"
_ELEMENT = re.compile(
    r"<!-- test: (?P<instruction>.+?) -->"
    r"|!\[[^]]*]\([^)]*?(?P<picture>[\w-]+)\.png\)"
    r"|(?:`(?P<name>[\w.]+)`:\s+(?:<!-- fmt:off -->\n)?)?^```(?P<language>\w*)\n(?P<body>(?s:.*?))^```$",
    re.MULTILINE,
)
T = TypeVar("T")


class PageError(Exception):
    """A page does not say what really happens."""


def mask(text: str) -> str:
    """Replace what differs between runs with its name, and drop the spaces at the ends of lines."""
    text = "".join(f"{line.rstrip()}\n" for line in text.splitlines())
    for name, pattern in VARIABLE.items():
        text = re.sub(pattern, f"<{name}>", text, flags=re.MULTILINE)
    return text


def matches(documented: str | None, printed: str, *, so_far: bool = False) -> bool:
    """Return whether a command printed what its page shows, if it shows any output. With `so_far`, more may follow."""
    if documented is None:
        return True
    lines = mask(documented).splitlines()
    parts = (_DETAILS if line == "…" else ".*".join(map(re.escape, line.split("…"))) + "\n" for line in lines)
    return (re.match if so_far else re.fullmatch)("".join(parts), mask(printed)) is not None


def wait_for(condition: Callable[[], T | None], what: str) -> T:
    """Call `condition` until it returns something true, and return that."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise PageError(f"waited {TIMEOUT} s for {what}")
        time.sleep(0.1)
    return result


class Terminal:
    """One command on a pseudo-terminal. `raw` is what it has written, with escape sequences."""

    def __init__(self, command: str, directory: Path, environment: Mapping[str, str]) -> None:
        """Start the command."""
        self.raw = b""
        self._screen, device = pty.openpty()
        termios.tcsetwinsize(device, (50, 120))
        # Opening the device in a new session makes it the controlling terminal, which password prompts read from.
        script = f"exec <>{os.ttyname(device)}; {command}"
        self.process = subprocess.Popen(
            ["/bin/bash", "--norc", "-o", "pipefail", "-c", script],
            cwd=directory,
            env=environment,
            stdout=device,
            stderr=device,
            start_new_session=True,
        )
        os.close(device)

    def read(self) -> str:
        """Return all output so far, without colours."""
        with suppress(OSError):  # Linux reports the end of the output as an error
            while select.select([self._screen], [], [], 0)[0] and (data := os.read(self._screen, 65536)):
                self.raw += data
        return _ESCAPE.sub("", self.raw.decode(errors="replace")).replace("\r\n", "\n")

    def type(self, text: str) -> None:
        """Type on the keyboard."""
        os.write(self._screen, text.encode())

    def interrupt(self) -> None:
        """Press Ctrl-C, and check that the command ends without an error."""
        if self.process.poll() is None:
            self.type("\x03")
        wait_for(lambda: (self.read(), self.process.poll())[1] is not None, f"the end of {self.process.args!r}")
        if self.process.returncode not in {0, -signal.SIGINT, 128 + signal.SIGINT} or "Traceback" in self.read():
            raise PageError(f"{self.process.args!r} ended with status {self.process.returncode}:\n{self.read()}")

    def close(self) -> None:
        """Kill whatever is left."""
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        os.close(self._screen)


class Tunnel:
    """Stands in for Tailscale: an HTTP proxy that ends TLS for `PHONE_ORIGIN`'s name, and forwards by port.

    Attributes:
        url: The proxy's address.
        certificate: The file that a client must trust.
    """

    def __init__(self, directory: Path, stack: ExitStack, targets: Mapping[int, int]) -> None:
        """Forward each port in `targets` to that port on loopback, until `stack` closes."""
        name, key = PHONE_ORIGIN.removeprefix("https://"), directory / "tunnel.key"
        self._targets, self.certificate = targets, directory / "tunnel.crt"
        options = f"-x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}".split()
        options += ["-addext", f"subjectAltName=DNS:{name}", "-keyout", str(key), "-out", str(self.certificate)]
        subprocess.run(["openssl", "req", *options], check=True, capture_output=True)  # noqa: S607
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(self.certificate, key)
        listener, stopped = socket.create_server(("127.0.0.1", 0)), threading.Event()
        self.url = f"http://127.0.0.1:{listener.getsockname()[1]}"

        async def serve() -> None:
            server = await asyncio.start_server(self._connect, sock=listener)
            await asyncio.to_thread(stopped.wait)
            server.close()

        (thread := threading.Thread(target=asyncio.run, args=(serve(),))).start()
        stack.callback(thread.join)
        stack.callback(stopped.set)

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            with closing(target):
                while data := await source.read(65536):
                    target.write(data)

        with closing(writer), suppress(OSError, EOFError, ValueError, KeyError, asyncio.CancelledError):
            port = int((await reader.readuntil(b"\r\n\r\n")).split()[1].rpartition(b":")[2])
            back, forth = await asyncio.open_connection("127.0.0.1", self._targets[port])
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await writer.start_tls(self._tls)
            await asyncio.gather(copy(reader, forth), copy(back, writer))


class Reader:
    """Follows pages in a temporary directory, with free ports in place of the documented ones.

    Attributes:
        actions: What to do for each `do` instruction.
        on_picture: Called with the name of each picture that a page shows, when the reader gets there.
        replacements: Text to replace in commands.
        variables: Additions to the commands' environment.
        terminals: The latest run of each command, by its text in the page.
        tunnel: The way to `PHONE_ORIGIN` and `HOST_ORIGIN`.
    """

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        """Leave it to `stack` to kill the commands."""
        self._directory, self._stack, self._user = directory.resolve(), stack, "alice"
        http, nats, self.phone_port, self.host_port = _free_ports(4)
        self._http, self._nats = f"127.0.0.1:{http}", f"127.0.0.1:{nats}"
        self.tunnel = tunnel = Tunnel(self._directory, stack, {443: self.phone_port, 8443: self.host_port})
        self.actions: dict[str, Callable[[Reader], None]] = dict(ACTIONS)
        self.on_picture: Callable[[str], None] = lambda _: None
        self.terminals: dict[str, Terminal] = {}
        self.variables: dict[str, str] = {}
        self.replacements = {
            NODE: f"{NODE} --http-bind {self._http} --nats-bind {self._nats}",
            "unibus init": f"unibus --url http://{self._http} init",
            "192.168.1.20:8470": self._http,
            "unibus ui --no-browser": f"unibus ui --no-browser --public-port {self.phone_port}",
            "--public-port 8473": f"--public-port {self.host_port}",
            "unibus user invite --handle gran": (
                f"HTTPS_PROXY={tunnel.url} SSL_CERT_FILE={tunnel.certificate} unibus user invite --handle gran"
            ),
        }

    @property
    def directory(self) -> Path:
        """The current user's working directory."""
        (path := self._directory / self._user / "unibus").mkdir(parents=True, exist_ok=True)
        return path

    @property
    def environment(self) -> dict[str, str]:
        """The current user's environment, in which no browser opens."""
        fixed = {"LANG": "C.UTF-8", "TERM": "xterm-256color", "BROWSER": "true"}
        return {"PATH": os.environ["PATH"], "HOME": str(self.directory.parent), **fixed, **self.variables}

    def recall(self, pattern: str) -> str:
        """Return the last text that a command printed and that matches `pattern`."""
        output = "\n".join(terminal.read() for terminal in self.terminals.values())
        return str(re.findall(pattern, output, re.MULTILINE)[-1])

    def follow(self, page: Path) -> None:
        """Do everything that a page says."""
        self._user, mode, text = "alice", "", page.read_text("utf-8")
        for element in _ELEMENT.finditer(text):
            try:
                if element["picture"]:
                    self.on_picture(element["picture"])
                elif element["instruction"]:
                    mode = self._obey(element["instruction"])
                else:
                    if not mode.startswith("not run, "):
                        self._follow_block(element["language"], element["body"], element["name"], mode)
                    mode = ""
            except PageError as error:
                line = text.count("\n", 0, element.start()) + 1
                raise PageError(f"{page}:{line}: {error}") from None

    def run(self, command: str, documented: str | None = None, *, keeps_running: bool = False) -> None:
        """Run a command, and check its output."""
        command = NODE if command == "make run" else command
        if command not in RUN_ONCE or command not in self.terminals:
            self._start(command)
        if command == NODE:  # on loopback, it has no reason for its warning
            keeps_running, documented = True, documented and re.sub("warning: without TLS.*\n.*\n\n", "", documented)
            node = self.terminals[NODE]
            wait_for(lambda: "init YOUR-HANDLE" in node.read() or node.process.poll() is not None, "the node")
        self._check(command, documented, keeps_running=keeps_running)

    def _check(self, command: str, documented: str | None, *, keeps_running: bool) -> None:
        terminal, answered = self.terminals[command], set[str]()

        def is_ready() -> bool:
            if terminal.process.poll() is not None:
                return True
            self._answer_prompt(terminal, answered)
            return keeps_running and matches(documented, self._translate(command), so_far=True)

        with suppress(PageError):  # the comparison says more
            wait_for(is_ready, command)
        status, printed = terminal.process.poll(), self._translate(command)
        if status != (None if keeps_running else 0) or not matches(documented, printed, so_far=keeps_running):
            state = "is running" if status is None else f"exited with status {status}"
            raise PageError(f"`{command}` {state}. The page shows:\n{documented}\n\nIt printed:\n{printed}")

    def _obey(self, instruction: str) -> str:
        """Carry out an instruction, or return it if it applies to the next block."""
        match instruction.split(" ", 1):
            case ["as", user]:
                self._user = user
            case ["stop", command]:
                self.terminals[command].interrupt()
            case ["do", action]:
                self.actions[action](self)
            case ["keeps", "running"] | ["finishes"] | ["eventually"] | ["not", _]:
                return instruction
            case _:
                raise PageError(f"unknown instruction {instruction!r}")
        return ""

    def _follow_block(self, language: str, body: str, name: str | None, mode: str) -> None:
        if language in {"python", "json"} and name:
            (self.directory / name).write_text(body, "utf-8")
            return
        steps: list[tuple[str, str | None]]
        if language == "sh":
            steps = [(line.partition(" # ")[0].strip(), None) for line in body.splitlines()]
        elif language == "console" and body.startswith("$ "):
            parts = (part.partition("\n") for part in re.split(r"^\$ ", body, flags=re.MULTILINE)[1:])
            steps = [(command, output.rstrip("\n")) for command, _, output in parts]
        else:
            raise PageError("this block would not be tested")
        *first, last = steps
        for command, documented in steps if not mode else first:
            if not command.startswith(NOT_RUN):
                self.run(command, documented)
        if mode == "keeps running":
            self.run(*last, keeps_running=True)
        elif mode == "finishes":
            self._check(*last, keeps_running=False)
        elif mode == "eventually":
            self.repeat(*last)

    def repeat(self, command: str, documented: str | None) -> None:
        """Run a command until its output matches."""
        deadline = time.monotonic() + TIMEOUT / 2
        while time.monotonic() < deadline:
            with suppress(PageError):
                return self.run(command, documented)
        return self.run(command, documented)

    def _start(self, command: str) -> None:
        actual = command
        for documented, replacement in self.replacements.items():
            actual = actual.replace(documented, replacement)
        self.terminals.pop(command, None)  # to keep them in order
        self.terminals[command] = terminal = Terminal(actual, self.directory, self.environment)
        self._stack.callback(terminal.close)

    def _answer_prompt(self, terminal: Terminal, answered: set[str]) -> None:
        prompt = terminal.read().rpartition("\n")[2]
        if prompt.endswith(("[y/N]: ", "type the code from your copy: ")) and prompt not in answered:
            answered.add(prompt)
            terminal.type(("y" if "[y/N]" in prompt else self.recall(VARIABLE["recovery code"])) + "\n")

    def _translate(self, command: str) -> str:
        """Return what a command would have printed with the documented addresses and directories."""
        printed = self.terminals[command].read()
        if "192.168.1.20" in command:  # loopback took its place
            printed = re.sub(r"the invite points to \S+ which works only on this machine.*\n", "", printed)
        if "| unibus join" in command:  # the two commands print at the same time
            lines = printed.splitlines(keepends=True)
            printed = "".join(sorted(lines, key=lambda line: line.startswith("added") - line.startswith("waiting")))
        for actual, documented in {
            f"http  {self._http}": "http  0.0.0.0:8470",
            f"nats  {self._nats}": "nats  0.0.0.0:4250",
            self._http: "127.0.0.1:8470",
            str(self._directory): "/home",
        }.items():
            printed = printed.replace(actual, documented)
        return printed


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Browser:
    """Makes the requests that the web interface's page makes."""

    def __init__(self, url: str, headers: dict[str, str]) -> None:
        """Send `headers` with each request to `url`."""
        self._url, self.headers = url, headers

    def _open(self, path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self._url}/api/{path}", data, self.headers)
        request.add_header("Content-Type", "application/json")
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT)

    def call(self, path: str, body: object = None) -> Any:
        """Get a path, or post `body` to it."""
        with self._open(path, body) as response:
            if cookie := response.headers["Set-Cookie"]:
                self.headers["Cookie"] = cookie.partition(";")[0]
            return json.load(response)

    def find_room(self, name: str) -> str:
        """Wait until the sidebar lists a room, and return its path."""

        def look() -> str | None:
            with self._open("events") as stream:
                state = next(json.loads(line[6:]) for line in stream if line.startswith(b"data: "))
            return next((f"rooms/{room['id']}" for room in state.get("rooms") or () if room["name"] == name), None)

        return wait_for(look, f"the room {name}")


def interface_link(reader: Reader) -> str:
    """Return the link that the last `unibus ui` printed."""
    return reader.recall(r"http://\S+#token=\S+")


def _open_interface(reader: Reader) -> Browser:
    url, _, token = interface_link(reader).partition("/#token=")
    return Browser(url, {"Authorization": f"Bearer {token}"})


def _join(reader: Reader) -> None:
    _open_interface(reader).call("setup/join", {"invite": reader.recall("unibus join unibus1.*"), "handle": ""})


def _say_hello(reader: Reader) -> None:
    browser = _open_interface(reader)
    browser.call(f"{browser.find_room('general')}/messages", {"id": "hello", "text": "Hi Alice, I made it!"})


def _approve(reader: Reader) -> None:
    browser = _open_interface(reader)
    reader.repeat("unibus --json tail deploys --no-follow", '{…"question": …}')
    question = json.loads(reader.recall(r"^{.*"))
    target = {"id": question["id"], "near": question["position"]}
    reply = {"id": "answer", "text": "approve", "reply_to": target, "shown": True}
    browser.call(f"{browser.find_room('deploys')}/messages", reply)


def _open_phone(port: int, origin: str, credential: dict[str, str]) -> Browser:
    """Return a browser that sends what the HTTPS proxy would pass on."""
    return Browser(f"http://127.0.0.1:{port}", {"Origin": origin, "X-Requested-With": "unibus", **credential})


def _join_on_phone(reader: Reader) -> None:
    phone = _open_phone(reader.host_port, HOST_ORIGIN, {"X-Invite": reader.recall(r"(?<=#invite=)\S+")})
    phone.call("join", {})
    phone.call(f"{phone.find_room('family')}/messages", {"id": "hello", "text": "Hello from my phone!"})


def pair_phone(reader: Reader) -> Browser:
    """Pair with the last code."""
    phone = _open_phone(reader.phone_port, PHONE_ORIGIN, {"X-Pairing-Code": reader.recall(VARIABLE["pairing code"])})
    phone.call("pair", {})

    def read_alert(_: Reader) -> None:
        if "No space left on /var" not in json.dumps(phone.call(f"{phone.find_room('alerts')}/older")):
            raise PageError("the phone does not show the alert")

    reader.actions["read the alert on the phone"] = read_alert
    return phone


def _ask_echo_bot(reader: Reader) -> None:
    reader.run('unibus send ops "/echo hello"')
    reader.repeat("unibus tail ops --no-follow -n 1", "09:15:00        echo         | hello")


def _answer_as_agent(reader: Reader) -> None:
    """Call the tools as a model would, through the server that the page configured."""
    server = json.loads((reader.directory / "mcp.json").read_text())["mcpServers"]["unibus"]
    command, pipe = [server["command"], *server["args"]], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=reader.environment, text=True, bufsize=1) as process:

        def call(method: str, **params: object) -> Any:
            print(json.dumps({"jsonrpc": "2.0", "id": method, "method": method, "params": params}), file=process.stdin)
            for response in map(json.loads, process.stdout or ()):
                if response.get("id") == method and "result" in response and not response["result"].get("isError"):
                    return response["result"]
                if "id" in response:
                    raise PageError(f"{method} failed: {response}")
            raise PageError(f"{command} has ended")

        call("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo={"name": "reader", "version": "1"})
        print(json.dumps({"jsonrpc": "2.0", "method": "notifications/initialized"}), file=process.stdin)
        tools = {tool["name"] for tool in call("tools/list")["tools"]}
        if missing := {"read_history", "wait_for_message", "send_message"} - tools:
            raise PageError(f"the agent lacks {missing}")
        history = call("tools/call", name="read_history", arguments={"room": "helpdesk"})["structuredContent"]
        answer = {"room": "helpdesk", "text": "Try df -h.", "reply_to": history["messages"][-1]["id"]}
        call("tools/call", name="send_message", arguments=answer)


ACTIONS: dict[str, Callable[[Reader], Any]] = {
    "ask the echo bot": _ask_echo_bot,
    "join in the browser": _join,
    "say hello in the browser": _say_hello,
    "approve in the browser": _approve,
    "pair the phone": pair_phone,
    "join on the phone": _join_on_phone,
    "answer as the agent": _answer_as_agent,
}
"""Stand-ins for a browser, a phone and a model. They use the same APIs as the real ones."""


@contextmanager
def open_reader() -> Iterator[Reader]:
    """Yield a new reader. Afterwards, check that Ctrl-C stops whatever is still running."""
    with tempfile.TemporaryDirectory(prefix="unibus-tutorial-") as directory, ExitStack() as stack:
        yield (reader := Reader(Path(directory), stack))
        for terminal in reversed(reader.terminals.values()):
            terminal.interrupt()


def main(pages: Sequence[Path]) -> None:
    """Follow the pages in order, on one new bus."""
    try:
        with open_reader() as reader:
            for page in pages:
                reader.follow(page)
                print(f"ok  {page}", flush=True)
    except PageError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores Ctrl-C, as would its commands
    main([Path(name) for name in sys.argv[1:]] or PAGES)

"""The nodes of a bus that a client may ask, and their order. Pure.

A node that fails comes last, so a client stays with one that works. The bus names more nodes. What a server says about
others must never weaken whom the client trusts: such nodes come after the given ones, need TLS if those have it, and
may be on this machine only if a given one is.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from ipaddress import IPv6Address, ip_address

from yarl import URL

from unibus.errors import InvalidInputError

MOST = 16
_NUMBER = re.compile(r"[0-9]+|0[xX][0-9a-fA-F]*")
_HOST = re.compile(r"[A-Za-z0-9._:%-]+")  # names, and addresses; yarl takes what a shell would run, too


def parse_url(text: str) -> URL:
    """The base URL of one node's control plane. Raises InvalidInputError."""
    try:
        url = URL(text)
    except ValueError as error:
        raise InvalidInputError(f"not a URL: {text!r}") from error
    beyond = url.user or url.password or url.path not in {"", "/"} or url.query_string or url.fragment
    if url.scheme not in {"http", "https"} or not _HOST.fullmatch(url.raw_host or "") or beyond:
        raise InvalidInputError(f"the URL of a daemon looks like http://host:8470, not {text!r}")
    return url.with_path("/")


def parse_urls(text: str) -> tuple[URL, ...]:
    """The nodes in a comma-separated list of URLs, each once, in their order. Raises InvalidInputError."""
    if not isinstance(text, str):  # such as None, of a variable that is not set
        raise InvalidInputError(f"the URL of a daemon looks like http://host:8470, not {text!r}")
    found = tuple(dict.fromkeys(parse_url(part.strip()) for part in text.split(",")))
    if len(found) > MOST:
        raise InvalidInputError(f"at most {MOST} nodes are asked: name fewer")
    if len({url.scheme for url in found}) > 1:
        raise InvalidInputError("the nodes of one bus are all reached by https, or all by http")
    return found


def merged(given: Sequence[URL], learnt: Iterable[object]) -> tuple[URL, ...]:
    """`given`, and after them those of `learnt` (a server's word, of any form) that may be asked too. At most MOST."""
    nodes = dict.fromkeys(given)
    local = any(is_local(url) for url in given)
    for text in learnt:
        try:
            url = parse_url(text) if isinstance(text, str) and len(text) <= 256 else None
        except InvalidInputError:
            url = None
        if url is not None and url.scheme == given[0].scheme and (local or not is_local(url)) and len(nodes) < MOST:
            nodes[url] = None
    return tuple(nodes)


def is_local(url: URL) -> bool:
    """Whether `url` means the machine that uses it, and so another one on each."""
    host = (url.host or "").rstrip(".")
    try:
        address = ip_address(host)
    except ValueError:
        # What ends in a number is an address to the system, however it is written: 127.1, 0x7f000001.
        numeric = _NUMBER.fullmatch(host.rpartition(".")[2]) is not None
        return numeric or host == "localhost" or host.endswith(".localhost")
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return any(each.is_loopback or each.is_unspecified or each.is_link_local for each in (address, mapped or address))


class Nodes:
    """The nodes in the order in which they are asked: the first is the one that works."""

    def __init__(self, given: Sequence[URL]) -> None:
        self.given = tuple(given)
        self.on_leave: Callable[[URL], None] = lambda _: None
        """Told of each node that is left for another."""
        self._order = list(given)

    def __len__(self) -> int:
        return len(self._order)

    def __iter__(self) -> Iterator[URL]:
        return iter(tuple(self._order))

    @property
    def current(self) -> URL:
        """The node to ask."""
        return self._order[0]

    @property
    def several(self) -> bool:
        """Whether there is another node to go to."""
        return len(self._order) > 1

    def leave(self, node: URL) -> None:
        """`node` does not serve: it is asked last from now on."""
        if node in self._order and self.several:
            self._order.remove(node)
            self._order.append(node)
            self.on_leave(node)

    def turn_to(self, node: URL) -> None:
        """`node` is asked first from now on, which says nothing against the others."""
        self._order.sort(key=lambda url: url != node)

    def learn(self, learnt: Iterable[object]) -> None:
        """Take over what the bus says of its nodes, as far as it may say so; see `merged`."""
        nodes = merged(self.given, learnt)
        self._order = [*(url for url in self._order if url in nodes), *(url for url in nodes if url not in self._order)]

"""Finding duplicate server names in a peer's routes."""

from unibus.server.broker.cluster.unique_name import Route, select_older_duplicates


def test_only_the_later_server_finds_a_duplicate() -> None:
    servers = [("other", "two"), ("first", "one"), ("second", "one"), ("first", "one")]
    routes = [Route(rid=rid, remote_id=id_, remote_name=name, in_msgs=0) for rid, (id_, name) in enumerate(servers)]
    assert select_older_duplicates(routes, "first", "one") == []
    assert select_older_duplicates(routes, "second", "one") == [routes[1]]

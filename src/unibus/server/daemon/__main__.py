"""`python -m unibus.server.daemon`: the same as `unibus-membershipd`."""

from unibus.server.daemon.main import main

main()

"""The entry point of `unibus-membershipd` and of `python -m unibus.server.daemon`."""

from unibus.server.daemon.main import main

if __name__ == "__main__":
    main()

"""Commands that run the programs in `unibus.apps`."""

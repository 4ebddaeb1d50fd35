"""Invites, consent, devices and revocation, and the events that report them."""

"""Tests of linking and revoking devices, and of recovery, against a real node."""

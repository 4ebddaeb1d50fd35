"""Keeps the paths that installed releases and containers use. The code is in `unibus.ops.serve`.

Installed releases of 0.3 and 0.4 treat a release without this directory as older than 0.3.
"""

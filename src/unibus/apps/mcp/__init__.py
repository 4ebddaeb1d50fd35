"""A Model Context Protocol server that gives an AI agent a fixed set of rooms."""

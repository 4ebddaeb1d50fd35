"""Commands for rooms, messages and files."""

"""`python -m unibus`, which is the same as the command `unibus`."""

from unibus.cli.start import command

if __name__ == "__main__":
    command()

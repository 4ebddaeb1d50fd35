"""A test double of the next release: today's code with the additions that a later version is allowed to make.

`additions` patches the process that it runs in, so the double always runs in a process of its own. `programs` starts
those processes, and `actions` has what the next client can do and today's cannot.
"""

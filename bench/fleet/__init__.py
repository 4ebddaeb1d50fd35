"""A fleet of 300 machines on a node with a slow disk: the parts of rows 27 and 28, and two longer runs."""

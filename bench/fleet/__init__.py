"""A fleet of 300 machines on a node with a slow disk: the parts of row 27, and the longer runs."""

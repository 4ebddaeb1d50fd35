"""Reading and appending signed records, and applying their effects on every node."""

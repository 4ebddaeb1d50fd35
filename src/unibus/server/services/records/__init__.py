"""Reading and appending signed records, and acting on those that this node or another has appended."""

"""What a node keeps about the signed logs and beside them: its verified cache, the room index and claims."""

"""What needs a person: open questions, and the programs that wait for their answers."""

"""What needs a person: questions and open alerts, and the programs that wait for an answer."""

"""What members tell each other without its being stored: signals, questions and answers."""

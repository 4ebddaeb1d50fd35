"""Who may connect, and what a connection may touch. Never asks the store: the policy is handed in."""

"""Programs that run on the user's side with their own identity, built on the public client API only."""

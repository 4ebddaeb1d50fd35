"""What bots and queue workers share: whose messages they accept, and the limits on chains of replies."""

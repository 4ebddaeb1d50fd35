"""The JetStream consumers behind members' deliveries. Only the daemon may create them."""

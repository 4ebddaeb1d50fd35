"""Web Push: delivers notifications to paired browsers."""

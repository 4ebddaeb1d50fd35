"""The HTTP control plane: routing, authentication, limits and errors. Authorization is left to the services."""

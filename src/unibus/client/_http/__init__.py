"""Signed requests to the control plane, and which node they go to. Trusts no answer beyond its form."""

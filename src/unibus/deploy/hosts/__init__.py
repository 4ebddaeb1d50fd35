"""Installs on a cluster's hosts over ssh, restarts them one at a time, and compares their health."""

"""Converts requests to notifications. No I/O: URLs in them are never fetched.

Every text and link in a payload ends up in the notification, or the request is rejected.
"""

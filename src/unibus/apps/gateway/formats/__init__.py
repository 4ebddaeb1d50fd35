"""Converts requests to notifications. No I/O: URLs in them are never fetched.

A part that cannot be used is named in the notification's text, and the rest is delivered.
"""

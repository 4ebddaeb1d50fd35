"""Decides what notifies the user and when, for tabs, the desktop and Web Push alike."""

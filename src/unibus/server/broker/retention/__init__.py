"""Purges the frames that exceed a room's age or size limit, and the frames of abandoned rooms."""

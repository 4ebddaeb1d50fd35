"""The stream that keeps every room's frames, and the disk that it needs. Never sees what a frame says."""

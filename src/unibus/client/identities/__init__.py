"""Identity files, and creating a bus. An identity's seed never needs to leave its machine."""

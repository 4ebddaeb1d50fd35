"""Identity files, and creating a bus. Seeds never leave this machine unencrypted."""

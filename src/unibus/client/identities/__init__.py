"""Identity files, and creating or joining a bus. Seeds never leave this machine unencrypted."""

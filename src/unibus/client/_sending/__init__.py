"""From a posted message to an acknowledged frame."""

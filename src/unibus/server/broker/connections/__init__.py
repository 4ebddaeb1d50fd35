"""Who is connected, and how they are watched, held to their pace and cut off."""

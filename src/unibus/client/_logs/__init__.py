"""The signed logs: fetched, verified, followed and extended. What is believed of rooms and people comes from here."""

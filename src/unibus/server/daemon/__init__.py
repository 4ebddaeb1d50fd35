"""The process `unibus-membershipd`: its options, how its parts are connected, how it starts and stops."""

"""A cluster's description in `nodes.env`, and the files made from it: certificates, settings and the bundle."""

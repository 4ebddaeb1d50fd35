"""An agent that acts only after a person approves."""

import unibus.sync

with unibus.sync.connect(bot=True) as client:
    decision = client.room("ops").ask("May I restart db-1?", ["alice"], timeout=600)
    print("restarting db-1" if decision else f"not approved: {decision.status}")

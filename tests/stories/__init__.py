"""A tour of unibus: one file for each feature, used from end to end. Start with test_messages.py.

`alice.run_ok("send", "ops", "hi")` runs `unibus send ops hi` on alice's machine, which is a home directory of its own.
A story shows the main path of its feature. Edge cases belong in tests/integration.
"""

import pytest

pytest.register_assert_rewrite("tests.stories.helpers")

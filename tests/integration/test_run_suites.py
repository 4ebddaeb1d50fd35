"""The script behind `make test-long`."""

import re
import subprocess
from pathlib import Path

from tests.support.paths import ROOT

MAKEFILE = """
bad:
\t@echo '===== 1 failed, 222 passed, 7000 deselected in 754.10s (0:12:34) ====='; false
twice:
\t@echo '===== 7 passed in 1.00s ====='; echo '8 passed, 1 warning in 2.00s'
uncounted:
\t@echo 'nothing to report'
"""


def test_continues_after_a_failure_and_prints_a_table(tmp_path: Path) -> None:
    (tmp_path / "Makefile").write_text(MAKEFILE)
    script = ROOT / "tests" / "run-suites"
    result = subprocess.run([script, "bad", "twice", "uncounted"], cwd=tmp_path, capture_output=True, check=False)
    table = result.stdout.decode().partition("\n\n")[2]
    rows = [re.sub(r"\d\d:\d\d:\d\d", "TIME", line).split(maxsplit=3) for line in table.splitlines()]
    assert rows == [
        ["suite", "result", "time", "counts"],
        ["bad", "FAILED", "TIME", "1 failed, 222 passed"],
        ["twice", "passed", "TIME", "7 passed; 8 passed, 1 warning"],
        ["uncounted", "passed", "TIME"],
    ]
    assert result.returncode == 1
    assert "nothing to report" in (tmp_path / "build" / "suites" / "uncounted.log").read_text()

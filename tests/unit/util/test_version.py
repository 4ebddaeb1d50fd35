"""The build id identifies the package's code, wherever it is installed."""

import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.paths import ROOT
from unibus._util.version import build_id


def test_build_id_depends_only_on_the_code(tmp_path: Path) -> None:
    def copied_build_id() -> str:
        program = "from unibus._util.version import build_id; print(build_id(), end='')"
        return subprocess.check_output([sys.executable, "-S", "-c", program], cwd=tmp_path, text=True)

    package = shutil.copytree(ROOT / "src/unibus", tmp_path / "unibus", ignore=shutil.ignore_patterns("__pycache__"))
    (package / "errors.py.orig").touch()
    (package / ".#errors.py").touch()
    assert copied_build_id() == build_id()
    (package / "apps/ui/static/app.js").write_text("")
    assert copied_build_id() != build_id()

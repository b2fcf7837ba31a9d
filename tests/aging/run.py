"""Runs one case: `run.py FILE CASE`, with a function of cases/FILE.py.

echo '{"program": "target/debug/rookery"}' | tests/.venv/bin/python tests/aging/run.py growth departed_nodes
"""

import pathlib
import runpy
import sys

OUTPUTS = pathlib.Path(__file__).resolve().parents[1] / "outputs"

# Last, so that `cases` are those of this folder.
sys.path += [str(OUTPUTS), str(OUTPUTS.with_name("devices"))]
runpy.run_path(str(OUTPUTS / "run.py"), run_name="__main__")

"""Runs one row of the table: `run.py table TROUBLE`.

echo '{"program": "target/debug/rookery"}' | tests/.venv/bin/python tests/troubles/run.py table dead_webhook
"""

import pathlib
import runpy
import sys

OUTPUTS = pathlib.Path(__file__).resolve().parents[1] / "outputs"

# Last, so that `cases` are those of this folder.
sys.path += [str(OUTPUTS), str(OUTPUTS.with_name("devices"))]
runpy.run_path(str(OUTPUTS / "run.py"), run_name="__main__")

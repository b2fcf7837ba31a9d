"""Copies of a node's data directory, from which the same start can be repeated."""

import json
import os
import shutil
from pathlib import Path
from typing import Any

from fleet_nodes import Node


def copy_tree(source: Path, target: Path, earlier: Path | None = None) -> None:
    """Replaces `target`. Files that have not changed since the `earlier` copy become hard links to that copy."""

    def copy_file(original: str, copy: str) -> None:
        known = earlier and earlier / Path(original).relative_to(source)
        if known and known.exists() and version(known) == version(Path(original)):
            os.link(known, copy)
        else:
            shutil.copy2(original, copy)

    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, copy_function=copy_file)


def version(file: Path) -> tuple[int, int]:
    status = file.stat()
    return status.st_size, status.st_mtime_ns


class SavedData:
    """A data directory as a kill would have left it. A JSON file beside it has its details, and marks it complete."""

    def __init__(self, path: Path) -> None:
        self.path, self.details_file = path, path.with_suffix(".json")

    def details(self) -> dict[str, Any]:
        """Empty if nothing is saved."""
        return json.loads(self.details_file.read_text()) if self.details_file.exists() else {}

    def save(self, node: Node, details: dict[str, Any], earlier: SavedData | None = None) -> None:
        """Pauses the running node for the copy."""
        details = details | {"applied_index": node.metric("raft_applied_index")}
        self.details_file.unlink(missing_ok=True)
        with node.paused():
            copy_tree(node.server.data, self.path, earlier.path if earlier else None)
        self.details_file.write_text(json.dumps(details))

    def move_to(self, other: SavedData) -> None:
        other.remove()
        self.path.rename(other.path)
        self.details_file.rename(other.details_file)

    def remove(self) -> None:
        self.details_file.unlink(missing_ok=True)
        shutil.rmtree(self.path, ignore_errors=True)

    def restore(self, data: Path) -> None:
        copy_tree(self.path, data)
        # Otherwise the node's first fsyncs would wait for the copy.
        os.sync()

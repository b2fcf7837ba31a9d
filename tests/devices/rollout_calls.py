"""A plant with simulated pumps, and the calls for its rollouts."""

import json
import pathlib
from typing import Any

from fleet_calls import Fleet
from nodes import Node
from plant import REGISTRY
from stage import Stage, until
from swarm import PART, Swarm, cheap_password

ROLLOUTS = f"registries/{REGISTRY}/rollouts"
IN_PLANT = ("--registry-name", "plant")
PUMPS = 'device.labels.role == "pump"'
NO_COUNTS = dict.fromkeys(("pending", "started", "watching", "succeeded", "failed", "skipped"), 0)


def firmware(version: str, **keys: Any) -> dict[str, Any]:
    return {"where": PUMPS, "part": PART, "config": {"version": version}, "watch": "0s"} | keys


class Pumps(Fleet):
    """Besides the pumps, the registry has d1 to d4, which `PUMPS` does not select."""

    def __init__(self, stage: Stage, count: int, nodes: list[Node] | None = None, seed: int = 1) -> None:
        super().__init__(stage, nodes[0] if nodes else None)
        self.pumps = [f"p{number:04}" for number in range(count)]
        keys = {"labels": {"role": "pump"}, "passwords": cheap_password()}
        self.change(devices=self.registry["devices"] + [{"id": it, "name": it} | keys for it in self.pumps])
        self.swarm = Swarm(nodes or [self.node], self.pumps, seed)

    def file(self, name: str, spec: dict[str, Any]) -> pathlib.Path:
        return self.stage.file(f"{name}.json", json.dumps({"name": name, "registry": "plant"} | spec))

    def start(self, name: str, spec: dict[str, Any], *options: str) -> Any:
        return self.node.json("rollout", "start", "-f", self.file(name, spec), *options)

    def control(self, verb: str, name: str, *options: str) -> Any:
        return self.node.json("rollout", verb, name, *IN_PLANT, *options)

    def bulk(self, *words: str, where: str = PUMPS) -> tuple[Any, str]:
        """The status that a bulk change prints, and its warnings."""
        ended = self.node.attempt(*words, *IN_PLANT, "--where", where, "--format", "json")
        assert ended.returncode == 0, ended.stderr
        return json.loads(ended.stdout), ended.stderr

    def rollout(self, name: str) -> Any:
        return self.api.get(f"{ROLLOUTS}/{name}")

    def until_rollout(self, name: str, state: str, reason: str = "", **counts: int) -> Any:
        """Counts that are not given must be 0."""
        expected = {"state": state, "reason": reason, "counts": NO_COUNTS | counts}

        def fitting() -> Any:
            found = self.rollout(name)
            return all(found[key] == value for key, value in expected.items()) and found

        return until(fitting, lambda: f"{expected} in {self.rollout(name)}")

    def records(self, name: str) -> dict[str, str]:
        """The reason of each device, or its status if there is no reason."""
        pages = self.api.pages(f"{ROLLOUTS}/{name}/devices", "devices", pageSize=300)
        return {it["deviceId"]: it["reason"] or it["status"] for page in pages for it in page}

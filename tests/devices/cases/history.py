"""What finished work keeps in the catalog."""

from rollout_calls import Pumps, firmware
from stage import same


def usage_shows_finished_rollouts_and_commands(stage):
    """Their records could take more memory than the devices, and nothing showed that."""
    fleet = Pumps(stage, 3)
    fleet.swarm.wake(fleet.pumps)
    fleet.start("update", firmware("2", waves=["100%"]))
    fleet.until_rollout("update", "done", succeeded=3)
    fleet.until_command(fleet.send(b"reboot", fleet.pumps[0]), done=True)
    fleet.send(b"stays pending")

    usage = fleet.api.get("usage")
    history = usage["history"]
    # Three devices, and their one previous value, which counts as two records.
    same([history[key] for key in ("rolloutRecords", "finishedRolloutRecords", "finishedCommands")], [5, 5, 1])
    same(usage["folders"][0]["spaces"][0]["finishedRolloutRecords"], 5)
    assert history["finishedCommandBytes"] > 0, history
    rows = [line.replace("|", " ").split() for line in fleet.node.run("usage").splitlines()]
    assert ["cluster", "finished_rollout_records", "5"] in rows, rows

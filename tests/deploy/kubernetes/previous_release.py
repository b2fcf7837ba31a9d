"""An upgrade from the chart and image of the previous release, and the way back, under load."""

import os
import pathlib
import sys

from lab import REPOSITORY, wait
from traffic import Traffic

sys.path += [str(REPOSITORY / "tests"), str(REPOSITORY / "deploy/packages")]

import image
from runner.release import BINARY, COMMIT, FORMAT, VERSION


def upgrades_and_rolls_back(release):
    binary = pathlib.Path(os.environ.get("ROOKERY_TEST_PREVIOUS_RELEASE", BINARY))
    image.Tree.level = 0
    architecture = release.run("dpkg --print-architecture").strip()
    release.lab.up(image.archive(binary, f"rookery:{VERSION}", architecture, release.folder))
    release.run(f"git -C '{REPOSITORY}' archive --prefix=previous/ {COMMIT} deploy/helm | tar -x")
    values = "--set edge.replicas=1,edge.resources.requests.cpu=100m"
    release.install(f"{values},settings.ROOKERY_CLUSTER__HOLD_FORMAT={FORMAT}", chart="previous/deploy/helm/rookery")
    release.settles(voters=3, learners=1)
    traffic = Traffic(release)

    def versions():
        release.rolls_out()
        status = release.settles(voters=3, learners=1)
        traffic.flows()
        return {node["version"] for node in status["nodes"]}

    assert versions() == {VERSION}
    assert "WARNING" not in release.upgrade()
    assert VERSION not in versions()
    release.say("upgraded")
    release.type("helm rollback")
    assert versions() == {VERSION}
    release.say("rolled back")
    release.run(release.upgrading(values).replace("--reuse-values", "--reset-values"))
    assert VERSION not in versions()
    wait(lambda: release.settles(voters=3, learners=1)["format"] > FORMAT, "the cluster writes the new format")
    release.say(f"{traffic.end()} messages were acknowledged, and none is missing")
    release.remove()

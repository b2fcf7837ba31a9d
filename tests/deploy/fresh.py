"""README's cluster on three machines that have nothing but the package, and a device on a fourth one.

    python fresh.py BINARY DIRECTORY
"""

import json
import pathlib
import re
import subprocess
import sys
import time

REPOSITORY = pathlib.Path(__file__).parents[2]
sys.path.insert(0, str(REPOSITORY / "tests/operations"))

import machines  # noqa: E402
from fleet import Device, stored  # noqa: E402

NODES = ["n1", "n2", "n3"]
PASSWORD = "Correct-Horse-Battery-9"


class Cluster:
    """What the user who follows README has before them."""

    def __init__(self, package, directory):
        self.machines = machines.Machines(directory, package)
        self.addresses = {f"{machines.NETWORK}.{name[1:]}": name for name in NODES}

    def endpoints(self):
        """What the device was told: it tries one after the other."""
        return list(self.addresses)

    def type(self, node, script):
        done = self.machines.execute(node, script)
        assert done.returncode == 0, f"on {node}:\n{script}\n{done.stdout}"
        return done.stdout

    def rookery(self, node, words):
        """A command as README shows it, and its result."""
        return json.loads(self.type(node, f"export ROOKERY_DATA_DIR=./data; rookery {words} --format json 2> errors"))

    def found(self, readme):
        """The block of README, with the name and the address of each node."""
        (block,) = [it for it in re.findall(r"^```\w*\n(.*?)^```$", readme, re.M | re.S) if "--expect-voters" in it]
        secret, serve = block.split("\n", 1)
        self.type("n1", f"{secret}\nscp join.secret n2:\nscp join.secret n3:")
        for address, node in self.addresses.items():
            own = serve.replace("--node-name n1", f"--node-name {node}")
            own = re.sub(r"--peer \S+:", f"--peer {address}:", own).strip()
            self.type(node, f"apt install ./rookery_*.deb\n{own} > node.log 2>&1 &")
        for node in NODES:
            self.type(node, "until curl -fs http://127.0.0.1:8080/readyz; do sleep 0.2; done")


def wait(condition, what):
    for _ in range(600):
        if condition():
            return
        time.sleep(0.1)
    raise AssertionError(f"not in time: {what()}")


def a_device_survives_the_loss_of_its_node(cluster):
    registry = cluster.rookery("n2", f"registry create plant-7 --password {PASSWORD}")["id"]
    made = cluster.rookery("n3", f"device create pump-1 --registry-name plant-7 --password {PASSWORD}")
    authority = str(cluster.machines.home("n1") / "data/pki/ca.pem")
    device = Device(made["id"], PASSWORD, cluster, authority, pause=0.05, checks_names=True)
    device.start()
    wait(lambda: device.acknowledged, lambda: f"the first message: {device.complaint}")
    lost = device.endpoint
    cluster.machines.lose(cluster.addresses[lost])
    before = device.acknowledged
    wait(lambda: device.endpoint != lost and device.acknowledged > before + 10, lambda: f"messages through another node: {device.complaint}")
    device.stops = True
    device.join(30)
    seen = stored(registry, PASSWORD, [device], device.endpoint, authority)
    assert seen[device.identifier] >= device.acknowledged, (seen, device.acknowledged)
    print(f"{device.acknowledged} messages, {device.connects} connections; {cluster.addresses[lost]} was lost")


def five_commands_lead_to_the_first_message(cluster):
    """On a machine with the package, and nothing is copied but the device's id."""
    cluster.type("n5", "apt install ./rookery_*.deb")
    cluster.type("n5", "systemctl enable --now rookery; until curl -fs http://127.0.0.1:8080/readyz; do sleep 0.2; done")
    cluster.type("n5", "rookery registry create plant-7")
    made = json.loads(cluster.type("n5", f"rookery device create pump-1 --registry-name plant-7 --password {PASSWORD} --format json 2> errors"))
    cluster.type("n5", f"rookery mqtt publish -u {made['id']} -P {PASSWORD} -t '$me/device/events' -m 21.5 -q 1")


def main(binary, directory):
    reason = machines.enter()
    if reason:
        print(f"not checked, because this user cannot make machines here: {reason}")
        return
    building = [sys.executable, "-B", REPOSITORY / "deploy/packages/build", "--quick", "--binary", binary, "--output", directory]
    subprocess.run(building, check=True, stdout=subprocess.DEVNULL)
    (package,) = pathlib.Path(directory).glob("*.deb")
    cluster = Cluster(package, directory)
    try:
        five_commands_lead_to_the_first_message(cluster)
        cluster.found((REPOSITORY / "README.md").read_text())
        a_device_survives_the_loss_of_its_node(cluster)
    finally:
        cluster.machines.close()


if __name__ == "__main__":
    main(*sys.argv[1:3])

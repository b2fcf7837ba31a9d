"""Careless operators run random node commands, on several nodes at once and sometimes interrupted.

They never accept data loss, and delete only data that a node has called deletable. Two things must hold:

1. Whenever `status` says healthy, a client can connect and publish with its old credentials.
2. After the remedies in the messages and runbooks, every acknowledged message and the quota are there.

The seed fixes the commands, but not their timing. `seeds.py` runs many seeds side by side.
"""

import concurrent.futures
import contextlib
import os
import random
import re
import shutil
import subprocess
import time

from interruptions import running
from operated import Machine, OperatedCluster
from stage import PATIENCE_S, listens

ACTIONS = ("drain", "undrain", "leave", "remove", "rejoin", "restart", "replace", "rename")
# How long an operator watches a rejoining node wait before returning to its old data.
REJOIN_PATIENCE_S = 12


class Operators:
    """Each action takes a machine, any second machine, and the seconds after which to interrupt, if at all."""

    def __init__(self, stage, size):
        self.cluster, self.begun = OperatedCluster(stage, size), time.monotonic()
        self.nodes = self.cluster.nodes
        # The threads must outlive each step, because the kernel kills a node when the thread that started it ends.
        self.shell = stage.enter_context(concurrent.futures.ThreadPoolExecutor(size))
        # The intended name of each machine, and the machines that are configured with another's.
        self.names, self.misnamed = {it: it.name for it in self.nodes}, set()

    def say(self, text):
        print(f"{time.monotonic() - self.begun:5.1f} {text}\n", end="", flush=True)

    def command(self, node, *arguments, interrupt_s=None):
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        with running(node, [*arguments, "--retry", "1"], text=True, **streams) as process:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(interrupt_s or PATIENCE_S)
            assert interrupt_s or process.returncode is not None, f"{arguments} hangs on {node.name}"
            process.kill()
            said = process.communicate()[1].splitlines()[-2:]
        self.say(f"  {node.name}: {' '.join(arguments[:3])} exits with {process.returncode} {said}")
        return process.returncode == 0

    def drain(self, node, other, interrupt_s):
        self.command(other, "node", "drain", self.names[node], interrupt_s=interrupt_s)

    def undrain(self, node, _other, interrupt_s):
        self.command(node, "node", "undrain", interrupt_s=interrupt_s)

    def leave(self, node, _other=None, interrupt_s=None):
        if self.command(node, "node", "leave", "--timeout=6", "--data-dir", node.data, interrupt_s=interrupt_s):
            node.shut_down()

    def remove(self, node, other, interrupt_s):
        self.command(other, "cluster", "remove", self.names[node], interrupt_s=interrupt_s)

    def rejoin(self, node, other, interrupt_s):
        self.command(node, "node", "rejoin", "--data-dir", node.data)
        self.restart(node, other, interrupt_s)

    def restart(self, node, _other=None, interrupt_s=None):
        node.restart()
        if interrupt_s:
            time.sleep(interrupt_s)
            node.stop()
            node.start()
        node.wait_until(lambda: listens(node.ports["api"]))

    def rename(self, node, other, interrupt_s):
        """Copies the name of a machine with a lower number, or else picks a new name."""
        if other.name < node.name:
            self.misnamed.add(node)
            node.configure_name(self.names[other])
        else:
            self.names[node] += "x"
            node.configure_name(self.names[node])
        self.restart(node, other, interrupt_s)

    def replace(self, node, _other, interrupt_s):
        """An impatient operator continues before the replacement is ready."""
        node.swap_disk()
        if not interrupt_s:
            node.wait_until(node.is_ready)

    def check_status(self, node):
        """The cluster may change between two calls, so only a contradiction that persists counts."""
        for _ in range(3):
            status = node.attempt("status", "--retry", "1")
            if not re.search("^healthy", status.stdout, re.MULTILINE):
                return
            if serving := self.cluster.publish():
                assert serving.has_quota()
                return
        raise AssertionError(f"no client can publish, but {node.name} says:\n{status.stdout}")

    def delete_obsolete_data(self, node):
        *_, last = re.split("is rejoining its cluster", node.log.read_text())
        for path in re.findall(r"can be deleted.*?(/[^\s\"]+aside-\d+)", last):
            shutil.rmtree(path, ignore_errors=True)

    def repair_member(self, node):
        details = node.get(f"nodes/unused?nodeId={node.node_id()}")
        if details.get("removed"):
            self.leave(node)
        elif details.get("draining"):
            self.command(node, "node", "undrain")
        elif not details and node.is_reported_removed():
            self.say(f"  {node.name} was removed, and joins anew")
            node.join_anew()

    def repair_membership(self, node):
        """Ends evacuations, and removes members without a machine. Returns whether all members store queues."""
        hosts = node.get("partitions").get("nodes", [])
        present = {it.node_id() for it in self.nodes}
        for host in hosts:
            if None not in present and host["id"] not in present:
                self.command(node, "cluster", "remove", str(host["id"]))
            elif host["role"] == "evacuated":
                self.command(node, "node", "evacuate", "--cancel", str(host["id"]))
        return hosts and all(it["role"] == "stores" for it in hosts)

    def repair(self):
        self.say("repair")
        for node in self.misnamed:
            node.configure_name(self.names[node])
            self.restart(node)
        self.misnamed.clear()
        begun = time.monotonic()
        while True:
            elapsed_s = time.monotonic() - begun
            assert elapsed_s < 2 * PATIENCE_S, [it.attempt("cluster", "status").stdout for it in self.nodes]
            for node in self.nodes:
                self.delete_obsolete_data(node)
                if not node.is_running():
                    self.restart(node)
                elif node.node_id():
                    self.repair_member(node)
                elif node.has_old_data() and elapsed_s > REJOIN_PATIENCE_S:
                    self.say(f"  {node.name} returns to its old data")
                    node.return_to_old_data()
            ready = next(filter(Machine.is_ready, self.nodes), None)
            is_whole = ready and self.repair_membership(ready) and self.cluster.is_settled()
            if is_whole and self.command(ready, "cluster", "wait", "--timeout=5"):
                return self.check_status(ready)
            time.sleep(1)

    def step(self, dice):
        action, size = dice.choice(ACTIONS), len(self.nodes)
        targets = dice.sample(self.nodes, dice.choice((1, 1, 2, 3, size)))
        if action == "replace":
            # The runbook covers the loss of one machine from a cluster that can survive it.
            self.repair()
            del targets[1:]
        choices = [it for it in ACTIONS if it != "replace"] if targets[1:] and dice.random() < 0.3 else [action]
        calls = []
        for node in targets:
            chosen, other = dice.choice(choices), dice.choice(self.nodes)
            interrupt_s = dice.choice((None,) * 8 + (0.05, 0.2, 0.6, 1.5))
            self.say(f"{chosen} {node.name} (second machine {other.name}, interruption {interrupt_s})")
            calls.append(self.shell.submit(getattr(self, chosen), node, other, interrupt_s))
        for call in calls:
            call.result()
        list(self.shell.map(self.check_status, dice.sample(self.nodes, 2)))


def run(stage, seed, sizes, steps):
    print(f"seed {seed}")
    dice = random.Random(seed)
    operators = Operators(stage, dice.choice(sizes))
    for _ in range(steps):
        operators.step(dice)
    operators.repair()
    operators.cluster.check_nothing_lost()


def short(stage):
    """This seed drains all three nodes, replaces one, and then rejoins all three at once."""
    run(stage, 69925, sizes=[3], steps=3)


def long(stage):
    seed = int(os.environ.get("ROOKERY_OPERATORS_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    run(stage, seed, sizes=[3, 4, 5], steps=5)

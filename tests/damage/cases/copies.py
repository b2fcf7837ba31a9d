"""Copies of a member's data directory never disturb the original, and the search for them never harms a restart."""

import contextlib
import os
import re
import shutil
import socket
import threading
import time

from nodes import Node, start_all, until_whole
from stage import HOST, same, until

SETTINGS = {
    "ROOKERY_CLUSTER__LEASE_MS": "10000",
    "ROOKERY_LOG__FILTER": "info,openraft=off,rookery_cluster::membership::original=debug",
}


def installed(stage, program=None, hosts=None):
    """Three voters that have their own address in their settings. The third has a host name."""
    ports = [stage.port() for _ in range(3)]
    joining = ["--join", ",".join(f"{HOST}:{port}" for port in ports), "--expect-voters", "3"]
    joining += ["--join-secret-file", stage.file("join.secret", "a-join-secret-of-the-tests")]
    nodes = []
    for number, port in enumerate(ports, 1):
        arguments = [*joining, f"--advertise-peer={'localhost' if number == 3 else HOST}:{port}"]
        nodes.append(Node(stage, f"n{number}", ports={"peer": port}, arguments=arguments, settings=SETTINGS))
        if hosts:
            set_hosts(nodes[-1], hosts)
        set_program(nodes[-1], program or stage.program).start()
    until_whole(nodes)
    return nodes


def set_program(node, program):
    node.command[node.command.index("serve") - 1] = program
    return node


def set_flag(node, flag, value):
    node.command = [f"{flag}={value}" if str(word).startswith(f"{flag}=") else word for word in node.command]


def clone(node):
    """Another machine with this node's data and settings."""
    arguments = node.command[node.command.index("--join") :] if "--join" in node.command else []
    copy = Node(node.stage, f"copy-{next(node.stage.numbers)}", arguments=arguments, settings=SETTINGS)
    copy.command[copy.command.index("--node-name") + 1] = node.name
    with node.paused():
        shutil.copytree(node.data, copy.data)
    return copy


def set_hosts(node, hosts):
    """From its next start, the node resolves names with this file."""
    node.command = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts, *node.command]


def check_exit(node, code, reason):
    until(lambda: node.process.poll() is not None, f"{node.name} exits")
    same(node.process.returncode, code)
    assert reason in node.log.read_text() and "panicked" not in node.log.read_text()


def check_refusal(node, code, reason):
    # The error of an earlier start must not satisfy the check.
    node.log.write_text("")
    node.start()
    check_exit(node, code, reason)


def clones_are_refused(stage):
    """A clone with an unchanged address skipped the check, and kept breaking the original's links."""
    nodes = installed(stage)
    original = nodes[2]
    epoch = original.json("node", "status")["epoch"]
    check_refusal(clone(original), 78, "is a clone")

    # As on Debian, the clone's host name resolves to the clone itself.
    copy = clone(original)
    set_flag(copy, "--peer", f"127.0.1.1:{original.ports['peer']}")
    set_hosts(copy, stage.file("hosts", "127.0.1.1 localhost\n"))
    check_refusal(copy, 78, f"running at localhost:{original.ports['peer']}, and this process is a clone")
    same(original.json("node", "status")["epoch"], epoch)

    # This clone boots before it can reach any member.
    copy = clone(original)
    with nodes[0].paused(), nodes[1].paused(), original.paused():
        copy.start()
        copy.wait_until(lambda: "\nready\n" in copy.log.read_text())
    check_exit(copy, 78, "is a clone")
    until_whole(nodes)


def clone_takes_the_leaders_host_name(stage):
    """The original kept leading while the others asked its clone for leases, so no node served."""
    hosts = stage.file("hosts", f"{HOST} localhost\n")
    nodes = *others, original = installed(stage, hosts=hosts)
    copy = clone(original)
    set_flag(copy, "--peer", f"127.0.1.1:{original.ports['peer']}")
    set_hosts(copy, hosts)
    if until_whole(nodes)["leader"] != original.name:
        original.run("cluster", "transfer-leader", original.name)
    # A new process repeats its check after 2 s, which must not be what finds the clone.
    time.sleep(3)
    hosts.write_text("127.0.1.1 localhost\n")
    # A restart makes each member resolve the name again.
    for node in (copy, *others):
        node.stop()
        node.log.write_text("")
        node.start()
        node.wait_until(lambda log=node.log: "\nready\n" in log.read_text())
        # The original must keep its quorum, so let its heartbeats resume.
        time.sleep(2)
    check_exit(original, 78, "If this machine is the original, keep its data")
    until(lambda: all(node.is_ready() for node in others), "the other members serve")

    copy.stop()
    hosts.write_text(f"{HOST} localhost\n")
    original.up()
    until_whole(nodes)


def copy_of_a_single_node_starts(stage):
    original = Node(stage).up()
    copy = clone(original)
    copy.command.append(f"--advertise-peer={HOST}:{original.ports['peer']}")
    copy.up().run("registry", "create", "staging")
    same(original.json("registry", "list"), [])


def original_returns_after_its_copy(stage):
    """The original stayed fenced after a copy had taken its place, even after a restart."""
    nodes = installed(stage)
    original, copy = nodes[2], clone(nodes[2])
    identity = original.json("node", "status")["status"]["id"]
    set_flag(copy, "--advertise-peer", f"{HOST}:{copy.ports['peer']}")
    check_refusal(copy, 1, "is a copy of its own")
    original.stop()
    copy.up().run("registry", "create", "written-by-the-copy")
    check_refusal(original, 1, "has taken its place")
    copy.stop()
    assert "written-by-the-copy" in original.up().run("registry", "list")
    same(original.json("node", "status")["status"]["id"], identity)
    until_whole(nodes)

    # A process that ran before the copy's votes must not resume.
    with original.paused():
        copy.up().stop()
    original.wait_until(lambda: "`systemctl restart rookery`" in original.log.read_text())
    original.stop()
    original.up()
    until_whole(nodes)


def forward(stage, port, target_port):
    """Like destination NAT, this keeps the caller's IP address."""
    listener = stage.enter_context(socket.create_server((HOST, port)))

    def relay(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def accept():
        while listener.fileno() >= 0:
            with contextlib.suppress(OSError):
                caller, (source, _) = listener.accept()
                pair = caller, socket.create_connection((HOST, target_port), source_address=(source, 0))
                for ends in (pair, pair[::-1]):
                    threading.Thread(target=relay, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()


def check_restart(what, nodes, restarted):
    """Kills the nodes and starts them at once. None may be refused, or delayed by more than a second."""
    for node in restarted:
        node.stop()
        node.log.write_text("")
    start_all(restarted)
    for node in restarted:
        (delay_ms,) = re.findall(r"searched for another process.*elapsed_ms\D+(\d+)", node.log.read_text())
        print(f"{what}: {node.name} was delayed by {delay_ms} ms")
        assert int(delay_ms) <= 1000
    until_whole(nodes)


def ordinary_restarts_are_unharmed(stage):
    nodes = n1, n2, n3 = installed(stage)
    check_restart("after SIGKILL", nodes, [n3])
    check_restart("all at once", nodes, nodes)

    n1.command[n1.command.index("--join-secret-file") + 1] = stage.file("new.secret", "a-rotated-join-secret")
    check_restart("rotated join secret", nodes, [n1])

    n2.stop()
    inner_port = stage.port()
    set_flag(n2, "--peer", f"{HOST}:{inner_port}")
    forward(stage, n2.ports["peer"], inner_port)
    check_restart("port forward", nodes, [n2])

    # The name still leads to the former address, which accepts connections and never answers.
    n3.stop()
    stage.enter_context(socket.create_server((HOST, n3.ports["peer"])))
    set_flag(n3, "--peer", f"127.0.0.2:{n3.ports['peer']}")
    check_restart("stale DNS record", nodes, [n3])


def upgrade_from_the_previous_release(stage):
    nodes = installed(stage, os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"])
    check_refusal(clone(nodes[0]), 78, "is a clone")
    for node in nodes:
        check_restart("rolling upgrade", nodes, [set_program(node, stage.program)])

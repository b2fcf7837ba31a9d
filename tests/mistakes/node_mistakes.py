"""Mistakes with commands that affect nodes. Each function gets three members, and the only node of another cluster.

Only n3 is ever meant to leave.
"""

from interruptions import at_prompt
from nodes import Node
from stage import same, until


def member_names(node):
    return sorted(it["name"] for it in node.json("cluster", "members"))


def serve(members, _other):
    second = Node(members[0].stage, "n1")
    second.start()
    assert until(second.process.poll, "a second process on the same data directory exits") > 0


def revoke_token(members, other):
    node = members[0]
    node.run("token", "create", "temporary", "--role", "viewer")
    other.run("token", "revoke", "temporary", code=1)
    node.run("token", "revoke", "temporary")
    node.run("token", "revoke", "temporary", code=1)
    (last_admin,) = node.json("token", "list")
    node.run("token", "revoke", last_admin["id"], code=1)


def recover_partitions(members, other):
    for node in members[0], members[0], other:
        assert "every partition has a leader" in node.run("partition", "recover", "--accept-data-loss")


def acknowledge_loss(members, other):
    for node in members[0], members[0], other:
        assert "partitions: []" in node.run("partition", "acknowledge-loss")


def recover_cluster(members, other):
    recover = "cluster", "recover", "--unsafe-new-cluster", "--from"
    for running in members[0], other:
        running.run(*recover, running.data, code=1)
    other.stop()
    for _ in range(2):
        other.run(*recover, other.data)
    other.up()


def drain(members, other):
    other.run("node", "drain", "n3", code=1)
    for _ in range(2):
        members[0].run("node", "drain", "n3")
    assert members[0].is_ready()
    assert other.is_ready()
    members[0].run("node", "undrain", "n3")


def evacuate(members, other):
    other.run("node", "evacuate", "n3", "--no-wait", code=1)
    for flag in "--no-wait", "--no-wait", "--cancel":
        members[0].run("node", "evacuate", "n3", flag)


def rejoin(members, other):
    assert "n1" in at_prompt(members[0], "node", "rejoin", "--data-dir", members[0].data)
    # A standalone node has no cluster to rejoin. It refuses to start, keeps its data and names the way back.
    for _ in range(2):
        members[0].run("node", "rejoin", "--data-dir", other.data)
    other.stop()
    other.start()
    assert until(other.process.poll, "the marked node exits") > 0
    assert "delete the file `rejoin`" in other.log.read_text()
    (other.data / "rejoin").unlink()
    other.up()


def leave(members, other):
    """With n1's data directory exported, removing n3 made n1 erase itself at its next start."""
    n1, n2, n3 = members
    assert "n2" in at_prompt(n2, "node", "leave", "--data-dir", n2.data)
    for directory, cause in (n1.data, "belongs to another node"), (other.data, "does not belong to the cluster"):
        assert cause in n3.run("node", "leave", "--data-dir", directory, code=1)
    same(member_names(n1), ["n1", "n2", "n3"])
    n3.stage.environment["ROOKERY_DATA_DIR"] = str(n1.data)
    for _ in range(2):
        assert "belongs to another node" in n3.run("node", "leave")
    del n3.stage.environment["ROOKERY_DATA_DIR"]
    other.run("node", "leave", "--data-dir", other.data, "--timeout", "2", "--retry", "1", code=1)
    n3.stop()
    same(member_names(n1), ["n1", "n2"])


def remove(members, other):
    assert "n2" in at_prompt(members[0], "cluster", "remove", "n2")
    for node, name in (members[0], "n3"), (members[0], ""), (other, "n2"), (other, "other"):
        node.run("cluster", "remove", name, code=1)
    same(member_names(members[0]), ["n1", "n2"])

"""`node leave` and `node rejoin` leave markers for a node's next start. No marker may cost the wrong node its data."""

import json
import os
import shutil

from nodes import Node, cluster, until_whole
from stage import HOST, same, until

from cases.copies import check_refusal, installed, set_program


def identity(node):
    stored = json.loads((node.data / "raft/identity.json").read_text())
    return stored["cluster_id"], stored["node_id"]


def old_marker(name):
    """The marker of releases before 0.8.0."""
    return f"node {name} left its cluster; its next start empties raft/ and joins as a new node\n"


def check_ignored(node, marker):
    before = identity(node)
    node.stop()
    (node.data / "departed").write_text(marker)
    node.up()
    same((identity(node), list(node.data.glob("**/departed*"))), (before, []))


def check_joins_anew(node):
    cluster_id, node_id = identity(node)
    node.stop()
    node.up()
    assert identity(node)[0] == cluster_id and identity(node)[1] > node_id
    until(lambda: not list(node.data.glob("**/departed*")), "the old data is deleted")


def check_leave(stage, nodes):
    n1, _, n3 = nodes
    assert "belongs to another node" in n3.run("node", "leave", "--data-dir", n1.data, code=1)
    # With n1's directory in a variable, the endpoint decides.
    assert "belongs to another node" in n3.run("node", "leave")
    # The same node ID in another cluster.
    stored = {"format": 1, "cluster_id": "other", "node_id": identity(n3)[1], "incarnation": 1, "initialized": True}
    foreign = stage.file("foreign/raft/identity.json", json.dumps(stored)).parents[1]
    assert "nothing was changed" in n3.run("node", "leave", "--data-dir", foreign, "--yes", code=1)
    same(list(stage.folder.glob("*/departed")), [])
    n3.run("node", "leave", "--data-dir", n3.data)
    marker = (n3.data / "departed").read_text()
    check_joins_anew(n3)
    return marker


def only_the_named_node_is_marked(stage):
    """`node leave --endpoint n3` with the data directory of n1 made n1 erase itself."""
    nodes = n1, _, n3 = cluster(stage, long_lease=True)
    stage.environment["ROOKERY_DATA_DIR"] = str(n1.data)
    assert "nothing was changed" in n3.run("node", "rejoin", "--endpoint", f"{HOST}:{n3.ports['api']}", code=1)
    assert not (n1.data / "rejoin").exists()
    same(n3.json("node", "drain")["node"], "n3")
    assert "has an empty value" in n3.run("node", "undrain", "", code=2)
    n3.run("node", "undrain")
    marker = check_leave(stage, nodes)
    until_whole(nodes)
    check_ignored(n3, marker)


def written_by_the_previous_release(stage):
    previous = os.environ["ROOKERY_TEST_PREVIOUS_RELEASE"]
    nodes = n1, n2, n3 = installed(stage, previous)
    stage.environment["ROOKERY_DATA_DIR"] = str(n1.data)
    check_leave(stage, nodes)
    del stage.environment["ROOKERY_DATA_DIR"]
    until_whole(nodes)
    current, stage.program = stage.program, previous
    n2.run("node", "leave", "--data-dir", n2.data)
    stage.program = current
    check_ignored(set_program(n1, current), (n2.data / "departed").read_text())
    check_joins_anew(set_program(n2, current))
    check_ignored(set_program(n3, current), old_marker("n3"))


def old_markers_need_the_clusters_confirmation(stage):
    nodes = n1, n2, n3 = cluster(stage)
    for name in ("n2", "n3"):
        check_ignored(n3, old_marker(name))
    until_whole(nodes)
    n3.stop()
    until(lambda: n1.attempt("cluster", "remove", "n3").returncode == 0, "n3 is removed")
    (n3.data / "departed").write_text(old_marker("n3"))
    with n1.paused(), n2.paused():
        n3.start()
        n3.wait_until(lambda: "\nready\n" in n3.log.read_text().partition("set aside until")[2])
        assert (n3.data / "raft/departed-1/log").is_dir()
    n3.wait_until(n3.is_ready)
    until(lambda: not list(n3.data.glob("**/departed*")), "the old data is deleted")


def a_single_node_keeps_its_data(stage):
    """Any marker emptied a single node, and a second `serve` obeyed the markers of a running node."""
    node = Node(stage).up()
    node.run("registry", "create", "plant")
    second = Node(stage, arguments=["--join", f"{HOST}:{node.ports['peer']}"])
    second.log = stage.folder / "second.log"
    for marker in ("departed", "rejoin"):
        (node.data / marker).write_text(old_marker("n1"))
        check_refusal(second, 1, "in use by another process. Stop that process")
        (node.data / marker).unlink()
    check_ignored(node, old_marker("n1"))
    assert "plant" in node.run("registry", "list")


def damaged_data_of_a_departed_node_is_set_aside(stage):
    """A node that had left its cluster refused to start if its obsolete files were damaged."""
    node = Node(stage).up()
    node.stop()
    (node.data / "raft/identity.json").write_text("damaged")
    (node.data / "departed").write_text(old_marker("n1"))
    node.log.write_text("")
    # Without --join, the node would replace its data with an empty cluster.
    check_refusal(node, 1, "identity file")
    secret = ["--join-secret-file", stage.file("join.secret", "a-join-secret-of-the-tests")]
    member = Node(stage, "n2", arguments=secret).up()
    node = Node(stage, arguments=[*secret, "--join", f"{HOST}:{member.ports['peer']}"]).up()
    same(identity(node)[0], identity(member)[0])
    same((node.data / "raft/departed-1/identity.json").read_text(), "damaged")


def rejoin_keeps_a_linked_storage_on_its_disk(stage):
    _, _, node = cluster(stage)
    node.stop()
    disk = shutil.move(node.data / "raft", stage.folder / "disk")
    (node.data / "raft").symlink_to(disk)
    node.run("node", "rejoin", "--data-dir", node.data)
    check_joins_anew(node)
    assert (disk / "aside-1/identity.json").exists() and (node.data / "raft").is_symlink()

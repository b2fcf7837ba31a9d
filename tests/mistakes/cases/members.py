"""Combinations of mistakes with the members of a cluster."""

from operated import QUOTA_VARIABLE, Machine, OperatedCluster
from stage import HOST, same, until


def addresses(node):
    return {it["name"]: it["address"] for it in node.json("cluster", "members")}


def evacuated(node):
    return [it["name"] for it in node.json("partition", "list", "--by-node") if it["role"] == "evacuated"]


def copied_name(stage):
    """A node took the name of a stopped member, and `node leave` then removed that member."""
    cluster = OperatedCluster(stage)
    n1, n2, n3 = cluster.nodes
    n3.shut_down()
    n3.configure_name("n1")
    moved = f"{HOST}:{stage.port()}"
    n3.command[n3.command.index(f"--peer={HOST}:{n3.ports['peer']}")] = f"--peer={moved}"
    n3.up()
    n1.shut_down()
    assert "n1 (ID 1)" in n2.run("cluster", "status", code=1)
    # A name that is another member's ID must not redirect `node leave` either.
    n2.configure_name(str(n3.node_id()))
    n1.up()
    n2.restart()
    cluster.until_settled()
    until(lambda: "n2" not in addresses(n1), "n2 is renamed")
    same(addresses(n1)["n3"], moved)
    assert "Node rename refused: n3" in n1.run("status", "--strict", code=1)
    n3.run("node", "leave", "--data-dir", n3.data)
    until(lambda: addresses(n1).keys() == {"n1", str(n3.node_id())}, lambda: addresses(n1))
    cluster.check_nothing_lost()


def failed_leave(stage):
    """A refused `node leave` left the node drained."""
    cluster = OperatedCluster(stage)
    n1, n2, n3 = cluster.nodes
    n3.shut_down()
    assert "bring n3 back" in n2.run("node", "leave", "--timeout", "2", code=1)
    assert "Drain node" not in n2.log.read_text()
    n3.up()
    cluster.until_settled()
    n1.run("node", "evacuate", "n2", "typo", code=1)
    same(evacuated(n1), [])

    # The voters pass the check, but no other node can take the replicas.
    n1.run("node", "evacuate", "n1", "n3")
    for is_drained in False, True:
        if is_drained:
            n2.run("node", "drain")
        assert "if this command is interrupted" in n2.run("node", "leave", "--timeout", "2", code=1)
        same((n2.json("node", "status")["draining"], evacuated(n2)), (is_drained, ["n1", "n3"]))
    cluster.check_nothing_lost()


def rejoin_everywhere(stage):
    """The nodes founded an empty cluster, and called the only copy of the data deletable."""
    cluster = OperatedCluster(stage)
    n1, n2, n3 = cluster.nodes
    assert "warning" not in n3.mark_to_rejoin()
    n3.stop()
    assert "have no quorum" in n2.mark_to_rejoin()
    n2.stop()
    # Neither a new node with the lowest name, nor a repeated command and restart, leads to a bootstrap.
    n1.swap_disk()
    for node in n2, n3:
        node.start()
        node.until_logged("Keep the old data")
    n2.mark_to_rejoin()
    for node in n2, n3:
        node.restart()
    for node in n2, n3:
        node.until_logged("never bootstraps")
    same([it.node_id() for it in cluster.nodes], [None] * 3)
    for node in n2, n3:
        node.return_to_old_data()
    cluster.until_settled()
    assert all("can be deleted" not in it.log.read_text() for it in cluster.nodes)
    n3.mark_to_rejoin()
    n3.restart()
    n3.until_logged("can be deleted")
    cluster.check_nothing_lost()


def rejoin_after_a_crash(stage):
    """The leader counted a voter that had just died, removed the rejoining member, and lost its quorum permanently."""
    cluster = OperatedCluster(stage)
    n1, n2, n3 = cluster.nodes
    n1.run("cluster", "transfer-leader", "n1")
    n3.shut_down()
    n3.mark_to_rejoin()
    n2.stop()
    n3.start()
    n3.until_logged("does not admit this node")
    assert "removing a member" not in n1.log.read_text()
    n3.return_to_old_data()
    cluster.check_nothing_lost()


def rejoin_with_a_copied_name(stage):
    """The node replaced the stopped member whose name it had copied, instead of its own old member."""
    cluster = OperatedCluster(stage, 4)
    _, _, n3, n4 = cluster.nodes
    n3.shut_down()
    n4.configure_name("n3")
    n4.mark_to_rejoin()
    n4.restart()
    n4.until_logged("the member at this address is n4")
    n3.up()
    n4.configure_name("n4")
    n4.restart()
    cluster.until_settled()
    cluster.check_nothing_lost()


def rejoin_with_last_replicas(stage):
    """A rejoin discarded the last replica of a partition, as long as the catalog had its quorum."""
    cluster = OperatedCluster(stage)
    n1, _, n3 = cluster.nodes
    n1.run("node", "evacuate", "n1", "n2")
    for accepts_loss in False, True:
        n3.mark_to_rejoin()
        n3.shut_down()
        n3.log.write_text("")
        n3.start()
        n3.until_logged("the last replica of 4 of the partitions")
        if accepts_loss:
            n1.run("partition", "recover", "--accept-data-loss")
            n3.until_logged("can be deleted")
        else:
            n3.return_to_old_data()
            n3.wait_until(n3.is_ready)
            cluster.check_nothing_lost()


def replacement_quotas(stage):
    """A replacement without a `[quotas]` section reset the cluster's quotas."""
    cluster = OperatedCluster(stage)
    n1, _, n3 = cluster.nodes
    same(n1.json("status")["notices"], [])
    for step in n3.swap_disk, n3.restart:
        step()
        cluster.until_settled()
        assert n3.has_quota()
    assert "Configured quotas differ: n3: quotas.permanent_bytes_max" in n1.run("status", "--strict")
    # An explicit value counts, even if it is the default.
    n3.shut_down()
    n3.environment[QUOTA_VARIABLE] = str(1 << 30)
    assert not n3.up().has_quota()


def removed_before_its_first_entry(stage):
    """The node knew no voter that could report its removal, and waited for a leader forever."""
    cluster = OperatedCluster(stage)
    n1 = cluster.nodes[0]
    wrong_address = f"--advertise-peer={HOST}:{stage.port()}"
    arguments = [f"--join={HOST}:{n1.ports['peer']}", "--join-secret-file", stage.folder / "join.secret"]
    n4 = Machine(stage, "n4", arguments=[*arguments, wrong_address])
    n4.start()
    until(n4.node_id, "n4 is admitted")
    assert not n4.is_reported_removed()
    n1.run("cluster", "remove", "n4")
    until(n4.is_reported_removed, "n4 reports its removal")
    n4.command.remove(wrong_address)
    n4.join_anew()
    cluster.nodes.append(n4)
    cluster.until_settled()
    cluster.check_nothing_lost()

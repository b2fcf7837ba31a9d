"""The safeguards against mistakes must not break correct scripts."""

from nodes import Node
from stage import HOST, same, succeed


def secrets_from_pipes(stage):
    """`cluster wait` and `backup create --keep` read their secrets twice, and found a pipe empty the second time."""
    node = Node(stage).up()

    def run(arguments):
        succeed("bash", "-c", f'"$0" {arguments}', stage.program, env=node.variables(), cwd=stage.folder)

    run("cluster wait --allow-no-redundancy --token-file <(cat admin.token) --ca-file <(cat n1/pki/ca.pem)")
    old = stage.folder / "rookery-20200101T000000Z.backup"
    for target in old.name, "--directory . --keep 1":
        run(f"backup create {target} --key-file <(echo {'0123456789abcdef' * 2})")
    same((old.exists(), len(list(stage.folder.glob("*.backup")))), (False, 1))


def rejoin_with_the_clusters_endpoint(stage):
    """A script that passes --endpoint to every command could not mark its stopped node."""
    member, stopped = Node(stage).up(), Node(stage, "n2").up()
    stopped.stop()
    stage.environment["ROOKERY_DATA_DIR"] = str(stopped.data)
    assert "To undo" in member.run("node", "rejoin", "--endpoint", f"{HOST}:{member.ports['api']}")
    same(list(stage.folder.glob("*/rejoin")), [stopped.data / "rejoin"])

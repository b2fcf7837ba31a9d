"""Clients keep the passwords of which EMQX or Mosquitto had only hashes."""

import hashlib
import json
from pathlib import Path

from clients import ACCEPTED, BAD_LOGIN
from nodes import Node
from raw_client import RawClient
from stage import Stage, installed, same, succeed

# A hash of "password", computed with libxcrypt.
BCRYPT = "$2a$04$wtY3h20mUjjmeaClpqZVvemqQ4yfgzG910JRDgZLWQ/Nn8Yo3f3Ga"
SALT = "e378187547bf2d6f0545a3f441aa4d8a"
PASSWORDS = {"salted": "s3cret", "crypted": "password", "old": "пароль"}
SHA256 = ("--hash-algorithm", "sha256", "--salt-position", "prefix")


def digest(password: str) -> str:
    return hashlib.sha256((SALT + password).encode()).hexdigest()


def import_table(node: Node, out: str, hashes: dict[str, str], *flags: str) -> str:
    rows = "".join(f"{user},{text},{SALT},false\n" for user, text in hashes.items())
    table = node.stage.file(f"{out}.csv", f"user_id,password_hash,salt,is_superuser\n{rows}")
    destination = ["--registry-name", out, "--out", node.stage.folder / out]
    return node.run("import", "csv", table, "--map", "id=user_id", *destination, *flags)


def import_all(node: Node) -> list[Path]:
    """Imports each form of hash into its own directory."""
    folder, passwords = node.stage.folder, node.stage.folder / "passwd"
    import_table(node, "sha", {"salted": digest(PASSWORDS["salted"])}, *SHA256)
    import_table(node, "bcrypt", {"crypted": BCRYPT}, "--hash-algorithm", "bcrypt")
    if not passwords.exists():
        program = installed("mosquitto_passwd", "mosquitto")
        succeed(program, "-H", "sha512", "-c", "-b", passwords, "old", PASSWORDS["old"])
    node.run("import", "mosquitto", "--passwords", passwords, "--keep-sha512-hashes", "--out", folder / "old")
    return [folder / it for it in ("sha", "bcrypt", "old")]


def connack(node: Node, user: str, password: str) -> int:
    client = RawClient(node.ports["mqtt"], user, password=password, version=5)
    client.socket.close()
    return client.connack


def check_passwords(node: Node) -> None:
    for user, password in PASSWORDS.items():
        same([connack(node, user, it) for it in (password + "x", password)], [BAD_LOGIN, ACCEPTED])


def export_and_backup(stage: Stage) -> None:
    node = Node(stage).up()
    folders = import_all(node)
    for folder in folders:
        node.run("apply", "-f", folder)
    check_passwords(node)
    same(connack(node, "salted", digest(PASSWORDS["salted"])), BAD_LOGIN)
    exported = node.run("export")
    for text in (exported, *(it.read_text() for folder in folders for it in folder.iterdir())):
        assert digest(PASSWORDS["salted"]) not in text and (stage.folder / "passwd").read_text()[-60:-1] not in text

    copy, restored = Node(stage, "copy").up(), Node(stage, "restored")
    copy.run("apply", "-f", stage.file("export.yaml", exported))
    node.run("backup", "create", stage.folder / "backup")
    node.stop()
    node.run("backup", "restore", stage.folder / "backup", "--to", restored.data)
    check_passwords(copy)
    check_passwords(restored.up())


def a_repeated_import_disconnects_only_changed_users(stage: Stage) -> None:
    node = Node(stage).up()
    # Without --overwrite, an import fails if any file would change.
    same(import_all(node), import_all(node))
    hashes = {"same": digest("one"), "changed": digest("two")}
    assert "import again with --hash-algorithm" in import_table(node, "users", hashes)
    import_table(node, "users", hashes, *SHA256, "--overwrite")
    node.run("apply", "-f", stage.folder / "users")
    client = RawClient.connected(node, "same", password="one")

    def stored() -> list[object]:
        return [json.loads(it)["passwords"] for it in (stage.folder / "users/devices.jsonl").read_text().splitlines()]

    before = stored()
    import_table(node, "users", {"same": digest("one").upper(), "changed": digest("three")}, *SHA256, "--overwrite")
    same([old == new for old, new in zip(before, stored(), strict=True)], [True, False])
    node.run("apply", "-f", stage.folder / "users")
    assert client.try_publish("$me/device/events")
    same([connack(node, "changed", it) for it in ("two", "three")], [BAD_LOGIN, ACCEPTED])

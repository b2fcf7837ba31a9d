"""PostgreSQL has each message once, whatever fails."""

import json

from nodes import Node, cluster, until_serving, until_whole
from plant import DEVICES, Plant, check_arrivals, numbered, payload_of, without_repeats
from proxies import CommitProxy
from receiver import Receiver
from stage import same, until
from traffic import Traffic


def lost_answer(stage, database):
    """The rows are in the table, but the node does not hear of it. It sends them again, and so does its next process."""
    plant, proxy = Plant(stage), CommitProxy(stage, database.port)
    plant.apply(out=database.output(port=proxy.port, tls=False))
    proxy.is_losing = True
    plant.publish_from_all(range(20))
    until(lambda: proxy.lost >= 3 and database.arrivals(), "answers are lost")
    plant.until_status(state="retrying", waiting=80, sent=0)
    proxy.is_losing = False
    plant.until_status(state="ok", waiting=0, sent=80)

    proxy.is_losing = True
    plant.publish_from_all(range(20, 40))
    until(lambda: len(database.arrivals()) > 80, "further rows")
    plant.until_status(state="retrying", waiting=80)
    plant.node.stop()
    proxy.is_losing = False
    plant.node.up()
    plant.until_status(state="ok", waiting=0, dead=0)
    check_arrivals(database, {device: list(range(40)) for device in DEVICES})


def failing_cluster(stage, database):
    """Each node in turn is killed or paused, twice with committed rows that it does not know of."""
    nodes, proxy, receiver = cluster(stage), CommitProxy(stage, database.port), Receiver(stage)
    plant = Plant(stage, nodes[0])
    plant.apply(out=database.output(port=proxy.port, tls=False), web=receiver.output({"body": "array"}))
    until_whole(nodes)
    said = plant.node.run("output", "test", "out")
    assert all(node.name in said for node in nodes), said
    traffic = Traffic(plant, nodes)

    def until_written():
        traffic.until_more()
        wanted = traffic.acknowledged()
        until(
            lambda: wanted <= set(database.arrivals()), lambda: f"{len(wanted - set(database.arrivals()))} further rows"
        )

    def lose_answers():
        before, proxy.is_losing = proxy.lost, True
        until(lambda: proxy.lost >= before + 3, "answers are lost")

    def go_on_without(node):
        proxy.is_losing = False
        others = [it for it in nodes if it is not node]
        until_serving(others)
        traffic.move_to(others)
        until_written()

    until_written()
    lose_answers()
    nodes[0].stop()
    go_on_without(nodes[0])
    nodes[0].up()
    until_whole(nodes)

    traffic.move_to(nodes)
    lose_answers()
    with nodes[1].paused():
        go_on_without(nodes[1])
    until_whole(nodes)

    traffic.move_to(nodes)
    database.stop()
    traffic.until_more()
    nodes[2].stop()
    database.start()
    go_on_without(nodes[2])
    nodes[2].up()
    until_whole(nodes)

    traffic.stop()
    for name in ("out", "web"):
        plant.until_status(name, state="ok", waiting=0, dead=0, dropped=0)
    traffic.check(database.arrivals())
    records = [it for request in receiver.accepted() for it in request.json()]
    # A repeat has the id of the first, or it would count as a second message here.
    traffic.check([it[1:] for it in without_repeats((it["id"], it["device_id"], it["payload"]["n"]) for it in records)])


def restored_backup(stage, database):
    """The positions of the old cluster do not hide the messages of the new, which waits for the key of its secrets."""
    plant = Plant(stage)
    plant.apply(out=database.output())
    backup, old = stage.folder / "cluster.backup", plant.node
    old.run("backup", "create", backup)
    plant.client().publish(*numbered(range(50)))
    plant.until_status(waiting=0, sent=50)
    old.stop()

    plant.node = Node(stage, "restored")
    old.run("backup", "restore", backup, "--to", plant.node.data)
    plant.node.up().run("output", "resume", "--all")
    plant.connect("d1").publish(*numbered(range(50, 60)))
    plant.until_problem("secrets.key")
    plant.until_status(waiting=10, dead=0)
    stage.file("restored/pki/secrets.key", (old.data / "pki/secrets.key").read_text())
    plant.until_status(state="ok", waiting=0, dead=0)
    check_arrivals(database, {"d1": list(range(60))})


def restored_disk(stage, database):
    """New messages used to be dropped as duplicates. Also, the progress table keeps a bounded number of terms."""
    plant = Plant(stage)
    plant.apply(out=database.output())
    with plant.paused():
        plant.client().publish(*numbered(range(5)))
        plant.snapshot_disk()
    plant.client().publish(*numbered(range(5, 50)))
    plant.until_status(waiting=0, sent=50)
    old_terms = "SELECT DISTINCT queue_id, part, old, 0 FROM rookery_progress, generate_series(1, 2000) old"
    database.sql(f"INSERT INTO rookery_progress {old_terms}")
    plant.restore_disk()
    with plant.paused():
        plant.client().publish(*numbered(range(50, 60)))
    plant.until_status(waiting=0, dead=0)
    check_arrivals(database, {"d1": list(range(60))})
    assert int(database.sql("SELECT count(*) FROM rookery_progress")) <= 1003


def retried_dead_letter(stage, database):
    """It is older than what the table has, and is written all the same."""
    database.sql("ALTER TABLE readings ADD CONSTRAINT not_two CHECK (n <> 2)")
    plant = Plant(stage)
    plant.apply(out=database.output())
    plant.client().publish(*numbered(range(5)))
    plant.until_status(waiting=0, dead=1)
    assert "not_two" in plant.dead_letters()[0]["error"]
    database.sql("ALTER TABLE readings DROP CONSTRAINT not_two")
    plant.node.run("output", "dead", "retry", "out")
    check_arrivals(database, {"d1": [0, 1, 3, 4, 2]})
    plant.until_status(waiting=0, dead=0)


def missing_table(stage, database):
    database.sql("ALTER TABLE readings RENAME TO later")
    plant = Plant(stage)
    plant.apply(out=database.output())
    plant.client().publish(*numbered(range(5)))
    plant.until_problem("readings")
    plant.until_status(state="retrying", waiting=5, dead=0)
    database.sql("ALTER TABLE later RENAME TO readings")
    check_arrivals(database, {"d1": list(range(5))})
    tables = database.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1")
    same([it["tablename"] for it in tables], ["readings", "rookery_progress"])


def awkward_payloads(stage, database):
    """Values and names stay data. What a column cannot hold costs that message alone."""
    columns = (
        'arrival serial, "the ""text""" text, "order" bigint, whole jsonb, at timestamptz, kept text DEFAULT \'yes\''
    )
    database.sql(f'CREATE SCHEMA "Odd"; CREATE TABLE "Odd"."a table" ({columns})', user="rookery")
    fields = {'the "text"': "json.text", "order": "json.number", "whole": "json", "at": "time"}
    plant = Plant(stage)
    plant.apply(out=database.output(table="Odd.a table", fields=fields))
    texts = ["'); DROP TABLE readings; --", 'a "quote" and a \\', "two\r\nlines\t", "\\u0000 $1 %s", "größe 🌡", ""]
    good = [{"text": it} for it in texts] + [{"number": it} for it in (2**63 - 1, -(2**63), 2**53 + 1)]
    good.append({"deep": json.loads("[" * 50 + "]" * 50)})
    bad = [
        b'{"text": "a\\u0000b"}',
        b'{"text": "\xff"}',
        b'{"number": 9223372036854775808}',
        b"[" * 5000 + b"]" * 5000,
        b"",
    ]
    plant.client().publish(*good[:5], *bad, *good[5:])
    plant.until_status(waiting=0, sent=len(good), dead=len(bad))
    rows = database.rows('SELECT * FROM "Odd"."a table" WHERE at IS NOT NULL ORDER BY arrival')
    found = [(row['the "text"'], row["order"], row["whole"], row["kept"]) for row in rows]
    same(found, [(it.get("text"), it.get("number"), it, "yes") for it in good])
    same(set(map(payload_of, plant.dead_letters())), set(bad))

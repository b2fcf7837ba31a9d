"""Who may send where, who may do what, and that secrets stay secret.

Every target here is the case's own. Other ranges of addresses are checked in src/egress/reach.rs, without dialling.
"""

import base64
import json

from node_files import read_if_present
from nodes import Node
from plant import OUTPUTS, Plant
from receiver import Receiver
from stage import HOST, same
from targets import PASSWORD

OUT = f"{OUTPUTS}/out"
SECRET = "sesame-0123456789-open"


def inner_addresses(stage):
    plant, receiver = Plant(stage), Receiver(stage)
    node, port = plant.node, receiver.port
    editor = node.token("--role", "editor")
    mapped = f"[::ffff:{HOST}]"
    targets = [{"http": {"url": f"http://{host}:{port}/"}} for host in (HOST, mapped)]
    targets.append({"postgres": {"url": f"postgres://u@{HOST}:{port}/db", "table": "t"}, "fields": {"n": "1"}})
    targets.append({"influx": {"url": f"http://{HOST}:{port}/write", "measurement": "m"}, "fields": {"n": "1"}})
    targets += [{"mqtt": {"url": f"mqtt://{HOST}:{port}"}}, {"kafka": {"brokers": [f"localhost:{port}"], "topic": "t"}}]
    for token in (editor, node.token("--grant", "default=admin")):
        for keys in targets:
            status, answer = node.rest("PUT", OUT, keys, token)
            assert status == 403 and "admin" in answer["message"], (keys, answer)
    assert "allow_networks" in node.run("apply", "-f", plant.fleet(out=receiver.output()), token=editor, code=1)

    by_name = {"http": {"url": f"http://localhost:{port}/"}}
    same(node.rest("PUT", OUT, by_name, editor)[0], 200)
    plant.client().publish({"n": 1})
    plant.until_problem("allow_networks")
    assert "address" in node.run("output", "test", "out", code=1)
    # An administrator who sends the same keys again does not vouch for them.
    same(node.rest("PUT", OUT, by_name | {"timeout": "1m"})[0], 200)
    assert "address" in node.run("output", "test", "out", code=1)
    plant.until_status(state="retrying", waiting=1, dead=0)
    same(receiver.connections, [])

    # What an administrator has chosen an editor may filter, but not move.
    node.run("apply", "-f", plant.fleet(out=receiver.output()), "--overwrite")
    receiver.until_accepted(1)
    plant.until_status(waiting=0)
    same(node.rest("PUT", OUT, receiver.output(fields={"n": "json.n"}), editor)[0], 200)
    same(node.rest("PUT", OUT, {"http": {"url": f"{receiver.url}/other"}}, editor)[0], 403)
    plant.client().publish({"n": 2})
    same(receiver.records(2)[1], {"n": 2})


def allowed_networks(stage):
    node = Node(stage, settings={"ROOKERY_OUTPUTS__ALLOW_NETWORKS": f'["{HOST}/32"]'}).up()
    plant, receiver, editor = Plant(stage, node), Receiver(stage), node.token("--role", "editor")
    outputs = {
        name: {"http": {"url": f"http://{host}:{receiver.port}/{name}"}}
        for name, host in [("number", HOST), ("name", "localhost")]
    }
    node.run("apply", "-f", plant.fleet(**outputs), token=editor)
    plant.client().publish({"n": 1})
    same(sorted(it.path for it in receiver.until_accepted(2)), ["/name", "/number"])
    kafka = {"kafka": {"brokers": [f"{HOST}:{receiver.port}"], "topic": "t"}}
    same(node.rest("PUT", OUT, kafka, editor)[0], 403)


def roles(stage):
    plant, receiver = Plant(stage), Receiver(stage, lambda _: (503, {}, b"the shelf is full"))
    node = plant.node
    plant.apply(out=receiver.output())
    plant.client().publish({"n": 1})
    plant.until_problem("the shelf is full")
    viewer, editor = node.token("--role", "viewer"), node.token("--grant", "default=editor")
    stranger = node.token("--grant", "elsewhere=editor")
    for seen in (node.json("output", "get", "out", token=viewer), *node.json("output", "list", token=viewer)):
        assert "503" in seen["status"]["problem"] and "shelf" not in json.dumps(seen), seen
    assert "shelf" in node.json("output", "get", "out", token=editor)["status"]["problem"]
    assert node.rest("GET", OUT, token=stranger)[0] in (403, 404)
    status, listed = node.rest("GET", "/rookery/v1/outputs", token=stranger)
    same((status, listed.get("outputs", [])), (200, []))

    calls = [("PUT", "", receiver.output()), ("POST", ":preview", {"topic": "$devices/d1/events"})]
    calls += [("POST", verb, {}) for verb in (":test", ":pause", ":resume", ":skip", "/deadLetters:retry")]
    calls += [("GET", "/deadLetters", None), ("DELETE", "/deadLetters", None), ("DELETE", "?discard=true", None)]
    for method, path, body in calls:
        same((path, node.rest(method, OUT + path, body, viewer)[0]), (path, 403))
        assert node.rest(method, OUT + path, body, stranger)[0] in (403, 404), path
        same((path, node.rest(method, OUT + path, body, editor)[0]), (path, 200))


def secret_stays_with_its_address(stage):
    plant, first, second = Plant(stage), Receiver(stage), Receiver(stage)
    node, kept = plant.node, {"headers": {"X-Key": {"keep": True}}}
    plant.apply(out=first.output({"headers": {"X-Key": stage.secret(SECRET)}}))
    assert "must be given again" in node.run("apply", "-f", plant.fleet(out=second.output(kept)), code=1)
    same(node.rest("PUT", OUT, second.output(kept))[0], 400)
    plant.apply(out=first.output(kept, when="true"))
    plant.client().publish({"n": 1})
    same(first.until_accepted(1)[0].headers["x-key"], SECRET)
    same(second.connections, [])
    for url in (f"http://user:{SECRET}@{HOST}:{first.port}/", f"{first.url}?password={SECRET}"):
        said = node.run("apply", "-f", plant.fleet(out={"http": {"url": url}}), code=1)
        assert "password" in said and SECRET not in said, said


def secrets_are_never_shown(stage, database):
    """Not even when the target repeats one in its answer."""
    plant = Plant(stage, Node(stage, settings={"ROOKERY_LOG__FILTER": "debug"}).up())
    receiver = Receiver(
        stage, lambda it: (400 if b"first" in it.body else 401, {}, f"refused: {it.headers['authorization']}".encode())
    )
    node, signing = plant.node, base64.b64encode(b"the-bytes-of-the-signing-key-000").decode()
    http = {
        "headers": {"Authorization": stage.secret(f"Bearer {SECRET}")},
        "signing_key": stage.secret(f"whsec_{signing}"),
    }
    fleet = plant.fleet(out=receiver.output(http), rows=database.output())
    shown = {"dry run": node.run("apply", "--dry-run", "-f", fleet, code=3), "apply": node.run("apply", "-f", fleet)}
    plant.client().publish({"n": 1, "is": "first"}, {"n": 2})
    plant.until_problem("401 Unauthorized: refused")
    plant.until_status("rows", waiting=0, sent=2)
    same(receiver.requests[0].headers["authorization"], f"Bearer {SECRET}")
    same(node.json("output", "get", "rows")["postgres"]["password"], {"set": True})

    commands = ["output list", "output get out", "output get rows", "output test out", "output dead list out"]
    for command in (*commands, "export", "status", "audit"):
        for form in ("text", "json"):
            ended = node.attempt(*command.split(), "--format", form)
            assert ended.stdout, ended
            shown[f"{command} as {form}"] = ended.stdout + ended.stderr
    shown |= {"REST": json.dumps(node.rest("GET", OUTPUTS)), "metrics": node.metrics()}
    backup = stage.folder / "cluster.backup"
    node.run("backup", "create", "--queues", backup)
    node.stop()
    files = [backup, node.log, *(it for it in node.data.rglob("*") if it.is_file())]
    places = {name: text.encode() for name, text in shown.items()} | {it: read_if_present(it) for it in files}
    # Otherwise the backup would hide a secret from this search by the way it is packed.
    assert receiver.url.encode() in places[backup]
    for secret in (SECRET, PASSWORD, signing, "the-bytes-of-the-signing-key"):
        same([name for name, content in places.items() if secret.encode() in content], [])
    key = (node.data / "pki/secrets.key").read_bytes().strip()
    assert key not in places[backup] and base64.b64decode(key) not in places[backup]

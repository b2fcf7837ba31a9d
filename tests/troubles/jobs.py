"""The columns of the table. A job is one attempt at something that a team does, and raises an error if it fails."""

import json
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import raw_mqtt
from deployment import STEP_S, is_accepted
from rest import YANDEX, encoded
from stage import same


def soon(condition, what):
    deadline = time.monotonic() + STEP_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting: {what}"
        time.sleep(0.2)


def connect(team):
    with team.device("meter") as meter:
        meter.subscribe("$me/device/config")


def authenticate(team):
    with team.client(f"guest-{team.unique()}"):
        pass


def publish_event(team):
    text = team.unique()
    with team.device("meter") as meter:
        assert is_accepted(meter, team.events, text), "the event is rejected"
        team.acknowledged.add(text)


def publish_state(team):
    state = {"reading": team.unique()}
    with team.device("meter") as meter:
        assert is_accepted(meter, "$me/device/state", json.dumps(state)), "the state is rejected"
    same(team.request("GET", f"devices/{team.id('meter')}/twin")["state"], state)


def consume_backlog(team):
    with team.backend() as backend:
        while team.acknowledged - team.consumed:
            team.consumed.update(backend.take(1))
        backend.drop()


def call(team):
    with team.device("lock") as lock, ThreadPoolExecutor(1) as caller:
        lock.subscribe("$me/device/commands/unlock/#")
        body = {"subtopic": "unlock", "payload": encoded(b"open")}
        outcome = caller.submit(team.request, "POST", f"devices/{team.id('lock')}/commands:call", body)
        while not outcome.done():
            if lock.is_readable(0.05) and (packet := lock.next()).kind == raw_mqtt.PUBLISH:
                lock.start_publish(f"$me/device/events/replies/{packet.topic.rpartition('/')[2]}", "done", 1)
        same((outcome.result()["status"], outcome.result()["reply"]), ("succeeded", encoded(b"done")))


def patch_twin(team):
    value = team.unique()
    with team.device("meter") as meter:
        meter.subscribe("$me/device/config")
        team.request("PATCH", f"devices/{team.id('meter')}/twin", {"config": {"tariff": value}})
        while value not in meter.take(1)[0]:
            pass


def raise_alarm(team):
    """A reading counts even if another consumer rejects it."""

    def is_raised():
        return bool(team.request("GET", "alarms", registryId=team.name).get("alarms"))

    for celsius in (120, 20):
        with team.device("boiler") as boiler:
            is_accepted(boiler, "$me/device/events/boiler", json.dumps({"celsius": celsius}))
        soon(lambda hot=celsius > 80: is_raised() == hot, f"the alarm follows {celsius} degrees")


def read_recent_messages(team):
    """No output takes this topic. A full one would drop the message, and `status` would report that for an hour."""
    text = team.unique()
    with team.device("meter") as meter:
        meter.start_publish("$me/registry/events", text, 1, qos=0)
        meter.drop()
    found = team.request("GET", f"devices/{team.id('meter')}/messages")
    assert encoded(text.encode()) in [it["payload"] for it in found["messages"]], found


def revoke_credential(team):
    passwords, password = f"{YANDEX}/devices/{team.id('victim')}/passwords", f"Aa1-{secrets.token_hex(8)}"
    added = team.request("POST", passwords, {"password": password})["response"]["id"]
    with team.device("victim", password=password) as victim:
        team.request("DELETE", f"{passwords}/{added}")
        victim.expect(raw_mqtt.DISCONNECT)


def back_up(team):
    path = team.stage.folder / f"{team.unique()}.backup"
    team.node.run("backup", "create", path)
    team.node.run("backup", "verify", path)
    path.unlink()


def run_status(team):
    """A team sees only its own warnings, and the administrator gets a whole report, whatever its verdict."""
    report = team.node.json("status", "--warnings", token=team.token)
    folders = {case["folder_id"] for warning in report["warnings"] for case in warning["cases"]}
    assert folders <= {team.name}, report
    ended = team.node.attempt("status")
    assert "\nconnections " in ended.stdout, ended.stderr


JOBS = (
    connect,
    authenticate,
    publish_event,
    publish_state,
    consume_backlog,
    call,
    patch_twin,
    raise_alarm,
    read_recent_messages,
    revoke_credential,
    back_up,
    run_status,
)

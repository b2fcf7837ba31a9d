"""How many messages a second reach each target, and its peer."""

import os
import pathlib
import subprocess
import time
from collections.abc import Callable, Iterator

from plant import OUTPUTS, Plant
from publishers import connected, fill, payload
from stage import HOST, Server, Stage, installed, listens, succeed, until
from targets import kafka as kafka_target
from targets import postgres as postgres_target

MESSAGES = 200_000
FIELDS = {"at": "time", "device": "device.id", "n": "json.n", "t": "json.t", "h": "json.h"}
TABLE = "CREATE TABLE five (at timestamptz, device text, n integer, t float8, h float8)"
INSERT = "INSERT INTO five SELECT now(), '%t', n, t, h FROM json_populate_record(NULL::five, '%p');"
NGINX = """
daemon off; master_process off; pid {folder}/nginx.pid; error_log stderr;
events {{}}
http {{ access_log off; keepalive_requests 1000000; client_body_temp_path {folder};
    server {{ listen {host}:{port}; return 204; }} }}
"""


def cpu_s(server: Server) -> float:
    """Of a process and its children."""
    pid = server.process.pid
    pids = [pid, *pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    ticks = (pathlib.Path(f"/proc/{it}/stat").read_text().rpartition(")")[2].split()[11:15] for it in pids)
    return sum(int(tick) for row in ticks for tick in row) / os.sysconf("SC_CLK_TCK")


def rate(count: int, *steps: Callable[[], object]) -> float:
    begun = time.monotonic()
    for step in steps:
        step()
    return count / (time.monotonic() - begun)


def compared(own: float, peer: float, name: str) -> str:
    return f"{own:,.0f}/s, {name} {peer:,.0f}/s: {own / peer:.2f} times"


def paused_with_backlog(plant: Plant, count: int = MESSAGES) -> None:
    plant.node.run("output", "pause", "out")
    fill(connected(plant.node.ports["mqtt"]), count)


def drain(plant: Plant, count: int = MESSAGES) -> None:
    sent = plant.status()["sent"] + count
    plant.node.rest("POST", f"{OUTPUTS}/out:resume", {})
    plant.until_status(sent=sent)


def mosquitto(stage: Stage, name: str, more: str = "") -> int:
    """Without limits on its queues, so that it drops nothing. Returns its port."""
    port: int = stage.port()
    text = f"listener {port} {HOST}\nallow_anonymous true\nmax_queued_messages 0\nset_tcp_nodelay true\n{more}"
    path = stage.file(f"{name}.conf", text)
    server = Server(stage, name, [installed("mosquitto", "mosquitto"), "-c", path])
    server.start()
    server.wait_until(lambda: listens(port))
    return port


def subscriber(stage: Stage, port: int, count: int, *options: str, stdout: int) -> subprocess.Popen[bytes]:
    command = ["mosquitto_sub", "-h", HOST, "-p", str(port), "-t", "site/#", "-C", str(count), *options]
    process = subprocess.Popen(command, stdout=stdout)
    stage.callback(process.kill)
    # It does not say when it has subscribed.
    time.sleep(1)
    return process


def postgres(stage: Stage) -> Iterator[tuple[str, str]]:
    database, plant = postgres_target.Target(stage), Plant(stage)
    database.stop()
    database.command.remove("--fsync=off")
    database.start()
    database.sql(TABLE, user="rookery")
    plant.apply(out=database.output(table="five", fields=FIELDS, tls=False))
    publishers = list(connected(plant.node.ports["mqtt"]))
    own = rate(MESSAGES, lambda: fill(publishers, MESSAGES), lambda: plant.until_status(sent=MESSAGES))

    port, few = mosquitto(stage, "peer"), MESSAGES // 40
    statements = subscriber(stage, port, few, "-q", "1", "-F", INSERT, stdout=subprocess.PIPE).stdout
    inserter = subprocess.Popen(["psql", "-Xq", *database.address, "-d", "iot"], stdin=statements)
    stage.callback(inserter.kill)
    publishers = list(connected(port))
    peer = rate(few, lambda: fill(publishers, few, "site/{}"), inserter.wait)
    assert int(database.sql("SELECT count(*) FROM five")) == MESSAGES + few
    yield compared(own, peer, "Mosquitto with one INSERT each"), "20 times"

    paused_with_backlog(plant)
    before = cpu_s(plant.node), cpu_s(database)
    drain(plant)
    node, server = ((cpu_s(it) - was) / MESSAGES * 1e6 for it, was in zip((plant.node, database), before, strict=True))
    yield f"draining: node {node:.1f} µs, database {server:.1f} µs: {node / server:.2f} times", "at most 3 times"


def http(stage: Stage) -> Iterator[tuple[str, str]]:
    port, plant = stage.port(), Plant(stage)
    settings = stage.file("nginx.conf", NGINX.format(folder=stage.folder, host=HOST, port=port))
    Server(stage, "nginx", [installed("nginx", "nginx"), "-c", settings]).start()
    until(lambda: listens(port), "nginx listens")
    plant.apply(out={"http": {"url": f"http://{HOST}:{port}/"}})
    paused_with_backlog(plant)
    own = rate(MESSAGES, lambda: drain(plant))
    script = stage.file("post.lua", f"wrk.method = 'POST'\nwrk.body = '{payload()}'")
    told = succeed(installed("wrk", "wrk"), "-t1", "-c16", "-d3", "-s", script, f"http://{HOST}:{port}/")
    yield compared(own, float(told.split("Requests/sec:")[1].split()[0]), "wrk"), "0.5 times"


def kafka(stage: Stage) -> Iterator[tuple[str, str]]:
    server, plant = kafka_target.Target(stage, size_max=1024 * 1024), Plant(stage)
    # Both without TLS and login: Debian's kcat cannot log in at this Kafka with SCRAM.
    broker = f"{HOST}:{server.plain}"
    plant.apply(out={"format": "raw", "kafka": {"brokers": [broker], "topic": "readings", "tls": False}})
    # Fewer would be gone in about the time that an output takes to resume.
    count = 4 * MESSAGES
    lines = stage.file("lines", f"{payload()}\n" * count)
    command = [installed("kcat", "kcat"), "-X", "acks=all", "-P", "-b", broker, "-t", "readings"]
    # The first turn warms up the server's compiler.
    for _ in range(2):
        paused_with_backlog(plant, count)
        own = rate(count, lambda: drain(plant, count))
        peer = rate(count, lambda: succeed(*command, "-z", "snappy", "-l", lines))
    yield compared(own, peer, "kcat"), "0.5 times"


def bridge(stage: Stage) -> Iterator[tuple[str, str]]:
    remote, plant, count = mosquitto(stage, "remote"), Plant(stage), MESSAGES // 2
    plant.apply(out={"mqtt": {"url": f"mqtt://{HOST}:{remote}", "prefix": "site/"}})
    peer = mosquitto(stage, "peer", f"connection up\naddress {HOST}:{remote}\ntopic site/# out 1\n")

    def through(port: int, topic: str) -> float:
        publishers, end = list(connected(port)), subscriber(stage, remote, count, stdout=subprocess.DEVNULL)
        return rate(count, lambda: fill(publishers, count, topic), end.wait)

    own = through(plant.node.ports["mqtt"], "$devices/{}/events")
    yield compared(own, through(peer, "site/{}"), "Mosquitto's bridge"), "3 times"
    yield compared(own, through(remote, "site/{}"), "the remote without any bridge"), "none"

"""The device programs in docs/examples."""

import re

from clients import PASSWORD
from fleet_calls import Fleet
from modems import DOCS, SOURCES
from plant import REGISTRY
from stage import Server, succeed, until


def configured(example, node):
    text = (DOCS / "examples" / example).read_text()
    for placeholder, value in {
        "mqtt.example.com": "localhost",
        "8883": str(node.ports["mqtts"]),
        "pump-1": "d1",
        "device password": PASSWORD,
        "Paste pki/ca.pem here.": (node.data / "pki/ca.pem").read_text(),
    }.items():
        text = text.replace(placeholder, value)
    return text


def check_device(fleet, command):
    """The device handles a backlog and invalid input, sends readings, and reconnects."""
    fleet.patch({"interval": 1})
    queued = [fleet.send(b"start", expectReply=True) for _ in range(12)]
    backend = fleet.connect(REGISTRY).subscribe("$devices/d1/events")
    Server(fleet.stage, "device", command).start()
    for sent in queued:
        fleet.until_command(sent, status="succeeded", reply=b"done")
    until(lambda: fleet.twin()["inSync"], fleet.twin)
    until(backend.payloads, "a reading arrives")

    for config in (b"not JSON", b"[]", b'{"interval": "soon"}'):
        fleet.publish("$devices/d1/config", config)
    fleet.until_command(fleet.send(b"\xff", expectReply=True), status="failed")

    fleet.restart()
    fleet.until_command(fleet.send(b"stop"), status="delivered")
    fleet.patch({"interval": 2, "running": False})
    until(lambda: fleet.twin()["inSync"], fleet.twin)


def arduino_sketch(stage):
    fleet, program = Fleet(stage), stage.folder / "sketch"
    source = stage.file("sketch.cpp", re.sub(r"#include <\w+\.h>", "", configured("esp32/esp32.ino", fleet.node)))
    flags = ["-std=c++23", "-Wall", "-Werror"]
    succeed("c++", *flags, "-include", SOURCES / "arduino.h", source, "-o", program, "-lmosquitto", "-lcjson")
    check_device(fleet, [program])

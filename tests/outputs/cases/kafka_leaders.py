"""A Kafka cluster in which only one of two brokers is reachable."""

import socketserver
import struct
import threading

from plant import Plant
from stage import HOST

PRODUCE = 0
API_VERSIONS = 18


def string(text):
    return struct.pack("!h", len(text)) + text.encode()


def array(items):
    return struct.pack("!i", len(items)) + b"".join(items)


def metadata(ports):
    """A Metadata response of version 4 for the topic `t`, in which broker N leads partition N."""
    brokers = [struct.pack("!i", n) + string(HOST) + struct.pack("!i", port) + string("") for n, port in enumerate(ports)]
    partitions = [struct.pack("!hii", 0, n, n) + array([]) + array([]) for n in range(len(ports))]
    topic = struct.pack("!h", 0) + string("t") + struct.pack("!?", False) + array(partitions)
    return struct.pack("!i", 0) + array(brokers) + string("cluster") + struct.pack("!i", 0) + array([topic])


def unreachable_leader(stage):
    # `output test` connected only to the leader of the first partition.
    reachable, unreachable = stage.port(), stage.port()
    ports = [reachable, reachable]
    versions = struct.pack("!h", 0) + array([struct.pack("!hhh", PRODUCE, 3, 8)])

    class Broker(socketserver.StreamRequestHandler):
        def handle(self):
            while length := self.rfile.read(4):
                key, _, correlation_id = struct.unpack_from("!hhi", self.rfile.read(int.from_bytes(length)))
                body = versions if key == API_VERSIONS else metadata(ports)
                self.wfile.write(struct.pack("!ii", 4 + len(body), correlation_id) + body)

    class Listener(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    listener = stage.enter_context(Listener((HOST, reachable), Broker))
    threading.Thread(target=listener.serve_forever, daemon=True).start()
    stage.callback(listener.shutdown)
    plant = Plant(stage)
    plant.apply(out={"kafka": {"brokers": [f"{HOST}:{reachable}"], "topic": "t", "tls": False}})
    plant.node.run("output", "test", "out")
    ports[1] = unreachable
    assert f"{HOST}:{unreachable}" in plant.node.run("output", "test", "out", code=1)

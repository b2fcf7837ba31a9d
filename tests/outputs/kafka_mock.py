"""Kafka brokers that start instantly and fail on demand. They implement only the requests of Rookery's producer."""

import contextlib
import io
import socket
import socketserver
import struct
import threading

from stage import HOST

PRODUCE, METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 3, 17, 18, 36
UNKNOWN_TOPIC, NOT_LEADER = 3, 6
TOPIC = "readings"


def string(text):
    return struct.pack("!h", len(text)) + text.encode()


def array(items):
    return struct.pack("!i", len(items)) + b"".join(items)


class Request(io.BytesIO):
    def number(self, size):
        return int.from_bytes(self.read(size), signed=True)

    def sized(self, size):
        return self.read(max(0, self.number(size)))


class Connection(socketserver.StreamRequestHandler):
    def handle(self):
        broker, cluster = self.server, self.server.cluster
        broker.connections.append(self.connection)
        with contextlib.suppress(OSError):
            while length := self.rfile.read(4):
                request = Request(self.rfile.read(int.from_bytes(length)))
                key, version, correlation_id = request.number(2), request.number(2), request.read(4)
                request.sized(2)  # client ID
                if key == PRODUCE:
                    cluster.producers.append(self)
                if not broker.is_silent:
                    response = correlation_id + broker.respond(key, version, request)
                    self.wfile.write(struct.pack("!i", len(response)) + response)


class Broker(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def __init__(self, cluster, port):
        super().__init__((HOST, port), Connection)
        self.cluster, self.port, self.connections = cluster, port, []
        self.is_silent, self.knows_topic = False, True
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def stop(self):
        self.shutdown()
        self.socket.close()
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def respond(self, key, version, request):
        if key == API_VERSIONS:
            offers = [(PRODUCE, 3, 3), (SASL_AUTHENTICATE, 0, self.cluster.sasl_version)]
            return struct.pack("!h", 0) + array([struct.pack("!hhh", *offer) for offer in offers])
        if key == SASL_HANDSHAKE:
            return struct.pack("!h", 0) + array([string("PLAIN")])
        if key == SASL_AUTHENTICATE:
            assert version <= self.cluster.sasl_version
            lifetime = struct.pack("!q", self.cluster.session_ms) if version else b""
            return struct.pack("!hhi", 0, -1, 0) + lifetime
        return self.metadata() if key == METADATA else self.produce(request)

    def metadata(self):
        """A broker's ID is its port."""
        ports = [struct.pack("!i", broker.port) for broker in self.cluster.brokers]
        brokers = [port + string(HOST) + port + string("") for port in ports]
        leaders = enumerate(self.cluster.leaders)
        partitions = [struct.pack("!hii", 0, number, leader.port) + array([]) * 2 for number, leader in leaders]
        code = 0 if self.knows_topic else UNKNOWN_TOPIC
        topic = struct.pack("!h", code) + string(TOPIC) + struct.pack("!?", False) + array(partitions)
        return struct.pack("!i", 0) + array(brokers) + string("cluster") + struct.pack("!i", 0) + array([topic])

    def produce(self, request):
        request.read(12)  # transactional ID, acks, timeout, number of topics
        request.sized(2)  # topic
        statuses = []
        for _ in range(request.number(4)):
            partition, batch = request.number(4), request.sized(4)
            self.cluster.batches.append(batch)
            codec, _, timestamp_ms = struct.unpack_from("!hiq", batch, 21)
            code = self.cluster.judge(codec, timestamp_ms) if self.cluster.leaders[partition] is self else NOT_LEADER
            statuses.append(struct.pack("!ihqq", partition, code, 0, -1))
        return array([string(TOPIC) + array(statuses)]) + struct.pack("!i", 0)


class MockKafka:
    """`judge` returns the error code for a record batch. `producers` has the connection of each Produce request."""

    def __init__(self, stage, count=1):
        self.stage, self.session_ms, self.sasl_version, self.producers = stage, 0, 1, []
        self.batches = []
        self.judge = lambda _codec, _timestamp_ms: 0
        self.brokers = [self.start_broker() for _ in range(count)]
        self.leaders = self.brokers[:1]

    def start_broker(self):
        broker = Broker(self, self.stage.port())
        self.stage.callback(broker.stop)
        return broker

    def output(self, **keys):
        """Only the first broker is a bootstrap address."""
        return {"kafka": {"brokers": [f"{HOST}:{self.brokers[0].port}"], "topic": TOPIC, "tls": False} | keys}

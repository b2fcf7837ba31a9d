"""Kafka with TLS and SCRAM, and the topic `readings`. Each broker takes 400 MB and a while, so `Target` has one."""

import contextlib
import fcntl
import json
import pathlib
import shutil
import subprocess

from stage import HOST, Server, installed, listens, succeed

from targets import PASSWORD, SIZE_MAX, WRONG_PASSWORD

SOURCES = pathlib.Path(__file__).resolve().parents[1] / "kafka"
LIBRARIES = SOURCES.parents[1] / ".cache/kafka"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"

# Topics are created for whoever asks, as by default, so that a case sees it if an output does ask.
BROKER = """
node.id={number}
process.roles=broker,controller
log.dirs={data}
controller.quorum.voters={voters}
listeners=CLIENT://{host}:{client},PEER://{host}:{peer},CONTROLLER://{host}:{controller},LINE://{host}:{far}
advertised.listeners=CLIENT://{host}:{client},PEER://{host}:{peer},LINE://{host}:{near}
listener.security.protocol.map=CLIENT:SASL_SSL,LINE:SASL_SSL,PEER:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PEER
controller.listener.names=CONTROLLER
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.client.scram-sha-512.sasl.jaas.config={scram};
listener.name.line.scram-sha-512.sasl.jaas.config={scram};
ssl.keystore.type=PEM
ssl.keystore.location={keys}
connections.max.reauth.ms={session_ms}
min.insync.replicas={majority}
log.cleaner.dedupe.buffer.size=2097152
"""
CLIENT = """
bootstrap.servers={brokers}
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config={scram} username="rookery" password="{password}";
ssl.truststore.type=PEM
ssl.truststore.location={ca}
"""


def libraries():
    """Maven fetches them once for each version of pom.xml."""
    LIBRARIES.mkdir(parents=True, exist_ok=True)
    manifest = SOURCES / "pom.xml"
    with (LIBRARIES / "installed.xml").open("a+") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        stamp.seek(0)
        if stamp.read() != manifest.read_text():
            stamp.truncate(0)
            for old in LIBRARIES.glob("*.jar"):
                old.unlink()
            goal = ["dependency:copy-dependencies", f"-DoutputDirectory={LIBRARIES}"]
            subprocess.run([installed("mvn", "Maven"), "-q", "-B", "-f", manifest, *goal], check=True)
            stamp.write(manifest.read_text())
    return f"{LIBRARIES}/*"


class Target:
    is_exactly_once = False

    def __init__(self, stage, count=1, size_max=SIZE_MAX, session_ms=0):
        self.stage, self.brokers = stage, {}
        self.java = [
            installed("java", "a JDK"),
            "-Xmx512m",
            "-XX:TieredStopAtLevel=1",
            "-XX:-UsePerfData",
        ]
        self.java += [f"-Djava.io.tmpdir={stage.folder}", "-cp", f"{libraries()}:{stage.folder}"]
        succeed(
            installed("javac", "a JDK"),
            "-proc:none",
            "-cp",
            libraries(),
            "-d",
            stage.folder,
            SOURCES / "Topic.java",
        )
        self.ca, certificate, key = stage.certificate()
        ports = {
            number: {it: stage.port() for it in ("client", "peer", "controller", "far", "near")}
            for number in range(1, count + 1)
        }
        self.ports = [it["client"] for it in ports.values()]
        self.port, self.plain = ports[1]["client"], ports[1]["peer"]
        # A listener that advertises the port of a proxy, so that clients do not bypass the proxy.
        self.line_ports = [ports[1]["far"], ports[1]["near"]]
        shared = {"host": HOST, "scram": SCRAM, "majority": count // 2 + 1, "session_ms": session_ms}
        shared["keys"] = stage.file("kafka.pem", key.read_text() + certificate.read_text())
        shared["voters"] = ",".join(f"{number}@{HOST}:{it['controller']}" for number, it in ports.items())
        for number, own in ports.items():
            name = f"kafka-{number}"
            path = stage.file(
                f"{name}.properties", BROKER.format(number=number, data=stage.folder / name, **own, **shared)
            )
            user = ["--add-scram", f"SCRAM-SHA-512=[name=rookery,password={PASSWORD}]"]
            succeed(*self.java, "kafka.tools.StorageTool", "format", "-t", "RookeryTestClusterId00", "-c", path, *user)
            self.brokers[number] = Server(stage, name, [*self.java, "kafka.Kafka", path])
        addresses = ",".join(f"{HOST}:{port}" for port in self.ports)
        self.client = stage.file(
            "client.properties", CLIENT.format(brokers=addresses, scram=SCRAM, password=PASSWORD, ca=self.ca)
        )
        self.start()
        self.topic("create", str(count), str(size_max))

    def start(self):
        for broker in self.brokers.values():
            broker.start()
        for broker, port in zip(self.brokers.values(), self.ports, strict=True):
            broker.wait_until(lambda port=port: listens(port))

    def stop(self):
        for broker in self.brokers.values():
            broker.stop()

    @contextlib.contextmanager
    def paused(self):
        with contextlib.ExitStack() as pauses:
            for broker in self.brokers.values():
                pauses.enter_context(broker.paused())
            yield

    def replace(self, number):
        """Starts a stopped broker at a new address, without its copy of the topic."""
        old, new = self.ports[number - 1], self.stage.port()
        self.ports[number - 1] = new
        for path in (self.stage.folder / f"kafka-{number}.properties", self.client):
            path.write_text(path.read_text().replace(f"{HOST}:{old}", f"{HOST}:{new}"))
        for partition in self.stage.folder.glob(f"kafka-{number}/readings-*"):
            shutil.rmtree(partition)
        self.brokers[number].start()
        self.brokers[number].wait_until(lambda: listens(new))

    def topic(self, *arguments):
        return succeed(*self.java, "Topic", self.client, *arguments).splitlines()

    def output(self, *, port=None, password=PASSWORD, topic="readings", ca=None):
        brokers = [f"{HOST}:{it}" for it in ([port] if port else self.ports)]
        sasl = {"mechanism": "scram-sha-512", "username": "rookery", "password": self.stage.secret(password)}
        return {
            "kafka": {"brokers": brokers, "topic": topic, "sasl": sasl, "tls": {"ca": {"file": str(ca or self.ca)}}}
        }

    @contextlib.contextmanager
    def throttled(self, _line):
        """Kafka averages over 10 s or more, so this allows 150 kB without a pause."""
        self.topic("quota", "15000")
        yield
        self.topic("quota", "1e12")

    def mistakes(self):
        yield "login", "login", self.output(password=WRONG_PASSWORD)
        yield "tls", "certificate", self.output(ca=self.stage.certificate()[0])
        yield "topic", "raedings", self.output(topic="raedings")
        assert self.topic("topics") == ["readings"], "a topic was created"

    def records(self):
        return [json.loads(line) for line in self.topic("read")]

    def arrivals(self):
        return [(it["key"], json.loads(it["value"])["payload"]["n"]) for it in self.records()]

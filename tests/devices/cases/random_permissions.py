"""Compares real nodes with references: random rules with `permission_model`, and imported ACL files with Mosquitto.

`ROOKERY_PERMISSION_SEEDS=FIRST..END` selects the seeds. Even seeds run with tiny thresholds. Seeds share a node."""

import itertools
import json
import os
import random
import re
import shlex
import signal
import time

from clients import PASSWORD
from nodes import Node
from permission_model import Generator, Identity, allowed, matches
from raw_client import RawClient
from rest import YANDEX, Api
from signed_tokens import signed_token
from stage import (
    CASE_S,
    HOST,
    PATIENCE_S,
    Server,
    installed,
    listens,
    same,
    succeed,
    until,
)

REGISTRY, SECRET = "homes", "Zq7w" * 8
# `d1-1/` sorts before `d1/`, although `d1` sorts before `d1-1`.
TYPES = {"d1": "device", "d1-1": "device", "u1": "user", "u2": "user", "s1": "service"}
DEVICES = ("d1", "d1-1")
CUSTOM = ["a", "b", "d1", "a/a", "a/b", "b/a", "a/u1", "u1/a", "!c/a", "d1/b", "b/s1/a"]
FROM_DEVICE = ("events", "events/a", "state", "state/a")
CONFIGS = [f"$devices/{it}/{rest}" for it in DEVICES for rest in ("config", "config/a")]
CONFIGS.append(f"$registries/{REGISTRY}/config")
MONITORING = [f"$monitoring/{it}/json" for it in DEVICES]
TO_DEVICES = [
    *(f"$devices/{it}/{rest}" for it in DEVICES for rest in ("commands", "config/a")),
    *(f"$devices/{it}/commands" for it in ("u2", "foreign")),
    "$devices/d1/events",
    f"$registries/{REGISTRY}/commands",
    f"$registries/{REGISTRY}/events",
]


def seeds(default):
    return range(*map(int, os.environ.get("ROOKERY_PERMISSION_SEEDS", default).split("..")))


class Reader:
    """One session of an identity. A shared subscription has no client ID."""

    def __init__(self, world, login, mode):
        self.world, self.login, self.mode, self.filters = world, login, mode, []
        # A suffix would hide the client IDs that patterns can match, so only one session of an identity uses them.
        self.client_id = world.generate.client_id() if mode == world.mode_with_plain_id else f"{mode}-id"
        self.topics = world.generate.topic_list()
        self.client = self.connect(resumes=False)
        self.client.subscribe("end/#")

    def __repr__(self):
        return f"{self.mode} reader {self.who()} of {self.filters}"

    def connect(self, resumes):
        claims = {"iss": "accounts", "aud": TYPES[self.login], "sub": self.login, "acl": self.topics}
        options = {"password": signed_token(SECRET, claims)} if self.topics else {}
        client = RawClient.recording(
            self.world.port, self.login, self.client_id, is_kept=self.mode == "kept", resumes=resumes, **options
        )
        same(client.connack, 0)
        return client

    def who(self):
        client_id = "" if self.mode == "shared" else self.client_id
        return self.world.fleet[self.login]._replace(client_id=client_id, topics=self.topics)

    def resume(self, queued):
        """Connects with another topic list."""
        before = self.due(queued)
        self.topics = self.world.generate.next_topic_list(self.topics)
        self.world.withdrawn += len(before - self.due(queued))
        self.client = self.connect(resumes=True)

    def may_read(self, topic):
        return allowed(self.world.rules, self.world.fleet, self.who(), "subscribe", topic)

    def subscribe(self, wanted):
        """Returns the texts of the stored messages that are due."""
        prefix = f"$share/g{next(self.world.numbers)}/" if self.mode == "shared" else ""
        [is_granted] = self.client.try_subscribe(prefix + wanted, qos=1 if self.mode != "clean" else self.world.qos)
        readable = [it for it in self.world.topics if matches(wanted, it) and self.may_read(it)]
        assert is_granted or not readable, f"{self} is refused {wanted}, but may read {readable}"
        assert not is_granted or readable or wanted not in self.world.topics, f"{self} is granted {wanted}"
        self.filters += [wanted] * is_granted
        self.until_presence([it for it in readable if it in MONITORING and not prefix], is_online=True)
        return {self.world.stored[it] for it in readable if it in self.world.stored and not prefix}

    def until_presence(self, topics, is_online):
        end = time.monotonic() + PATIENCE_S
        for topic in topics:
            while json.loads(dict(self.client.received).get(topic, "{}")).get("online") != is_online:
                assert time.monotonic() < end, f"{self} misses online={is_online} on {topic}"
                self.client.poll(0.05)
        self.world.presences += len(topics)

    def due(self, messages):
        wanted = (it for it in messages if any(matches(one, it[0]) for one in self.filters))
        return {text for topic, text in wanted if self.may_read(topic)}

    def check(self, required, permitted=None):
        """Everything up to the marker must be among `permitted`, and include `required`."""
        try:
            taken = self.client.take_through(self.world.marker, *required)
        except AssertionError as error:
            raise AssertionError(f"{self} misses messages") from error
        for topic, text in taken:
            if topic.startswith("$monitoring/"):
                assert {"online", "silent", "device_name"} <= json.loads(text).keys(), f"{self} got {text}"
            if topic.startswith(("$lifecycle/", "$monitoring/")):
                states = self.world.recent_states
                assert any(allowed(*it, it[1][self.login], "subscribe", topic) for it in states), f"{self} got {topic}"
            elif not topic.startswith("end/") and not (TYPES[self.login] == "device" and text.startswith("to ")):
                assert text in (permitted or required), f"{self} got {text}"
                assert f" {topic} " in text, f"{self} got {text} as {topic}"
        self.world.deliveries += len(required)
        self.world.configs += sum("/config" in it for it in required)


class World:
    """A registry whose rules and labels are mirrored for the reference."""

    def __init__(self, stage, settings):
        node = Node(stage, f"n{next(stage.numbers)}", settings=settings).up()
        passwords = stage.passwords(PASSWORD)
        devices = [{"id": it, "name": it, "type": kind, "passwords": passwords} for it, kind in TYPES.items()]
        registries = [
            {"id": REGISTRY, "name": REGISTRY, "passwords": passwords, "devices": devices},
            {"name": "other", "devices": [{"id": "foreign", "name": "foreign", "labels": {"site": "a"}}]},
        ]
        paths = {action: [f"acl.{action}"] for action in ("publish", "subscribe")}
        binding = {"registry": REGISTRY, "adopt": True, "require": {"iss": "accounts"}, "topics_from": paths}
        bindings = [binding | {"audience": it, "as": it} for it in ("device", "user", "service")]
        issuers = [{"name": "accounts", "url": "accounts", "shared_secret": stage.secret(SECRET), "mqtt": bindings}]
        node.run("apply", "-f", stage.file("fleet.yaml", json.dumps({"registries": registries, "issuers": issuers})))
        self.api, self.port, self.numbers = Api(node), node.ports["mqtt"], stage.numbers
        self.fleet = {it: Identity(it, kind, {}) for it, kind in TYPES.items()}
        self.backend = RawClient.recording(self.port, REGISTRY)
        self.topics = CUSTOM + [f"$devices/{it}/{rest}" for it in DEVICES for rest in FROM_DEVICE]
        self.topics += [f"$registries/{REGISTRY}/events", *CONFIGS, *MONITORING]
        self.configs, self.presences, self.withdrawn = 0, 0, 0
        self.rules, self.history, self.stored, self.deliveries, self.publishes = [], [], {}, 0, 0

    def set_rules(self, rules):
        """Each version of the rules grants a new marker topic, which shows when a session has gained them."""
        if self.rules:
            assert self.backend.try_publish(self.marker_topic, "", retain=True)
        self.rules, self.marker_topic = rules, f"end/{next(self.numbers)}"
        markers = [{"devices": {"type": it}, "subscribe": [self.marker_topic]} for it in ("device", "user", "service")]
        revision = self.api.get(f"registries/{REGISTRY}/rules").get("revision", 0)
        self.api.call("PUT", f"registries/{REGISTRY}/rules", {"rules": rules + markers, "revision": revision})

    def relabel(self, login):
        self.fleet = self.fleet | {login: self.fleet[login]._replace(labels=self.generate.labels())}
        self.api.call(
            "PATCH", f"{YANDEX}/devices/{login}", {"updateMask": "labels", "labels": self.fleet[login].labels}
        )

    def change(self):
        """A late `disconnected` event can fall between two label changes, so `recent_states` has every step."""
        chance, self.recent_states = self.generate.chance, [(self.rules, self.fleet)]
        if chance.random() < 0.5:
            for login in chance.sample(list(TYPES), 3):
                self.relabel(login)
                self.recent_states.append((self.rules, self.fleet))
        else:
            self.set_rules([*chance.sample(self.rules, 3), self.generate.rule(), self.generate.rule()])
            self.recent_states.append((self.rules, self.fleet))
        self.history.append((self.rules, self.fleet))

    def mark(self):
        """The marker is retained, because a non-retained message can overtake the stored messages before it."""
        self.marker = f"marker {next(self.numbers)}"
        assert self.backend.try_publish(self.marker_topic, self.marker, retain=True)

    def until_indexed(self, readers):
        end, first = time.monotonic() + PATIENCE_S, next(self.numbers)
        for reader in readers:
            while (self.marker_topic, f"probe {first}") not in reader.client.received:
                assert time.monotonic() < end, f"{reader} does not gain the new rules"
                assert self.backend.try_publish(self.marker_topic, f"probe {first}")
                reader.client.poll(0.05)

    def named(self, topics, prefix="from"):
        return [(topic, f"{prefix} {topic} {next(self.numbers)}") for topic in topics]

    def broadcast(self):
        """Publishes to every topic that can be read, and returns the messages."""
        messages = self.named(CUSTOM)
        assert all(self.backend.publish_all(messages[::2], retain=True) + self.backend.publish_all(messages[1::2]))
        self.stored |= messages[::2]
        for login in DEVICES:
            own = self.named([*(f"$devices/{login}/{it}" for it in FROM_DEVICE), f"$registries/{REGISTRY}/events"])
            assert all(self.writers[login].publish_all(own))
            self.stored |= own[2:4]
            messages += own
        configs = self.named(CONFIGS)
        assert all(self.backend.publish_all(configs))
        self.stored |= configs
        return messages + configs

    def publish_as(self, reader):
        """Tries every topic on the reader's connection, and returns the messages that others can read."""
        who = self.fleet[reader.login]._replace(client_id=reader.client_id, topics=reader.topics)
        messages = self.named(CUSTOM) + self.named(TO_DEVICES if who.type != "device" else [], "to")
        accepted = [it for it, is_accepted in zip(messages, reader.client.publish_all(messages)) if is_accepted]
        expected = [it for it in messages if allowed(self.rules, self.fleet, who, "publish", it[0])]
        assert accepted == expected, f"{who} differs in {set(accepted) ^ set(expected)}; accepted: {accepted}"
        self.publishes += len(accepted)
        self.stored |= [it for it in accepted if it[0] in CONFIGS]
        return [it for it in accepted if it[0] in CUSTOM + CONFIGS]

    def check_answers(self, reader):
        """`device rights` must agree with the reference. The API knows no topic list."""
        for action, topics in (("publish", CUSTOM + TO_DEVICES), ("subscribe", self.topics)):
            topic = self.generate.pick(CUSTOM if TYPES[reader.login] == "device" else topics)
            answer = self.api.get(f"devices/{reader.login}/rights", clientId=reader.who().client_id, **{action: topic})
            expected = allowed(self.rules, self.fleet, reader.who()._replace(topics=None), action, topic)
            assert answer["answer"].get("allowed", False) == expected, f"{reader}, {action} {topic}: {answer}"

    def check_subscribing(self, readers):
        due = [it.subscribe(self.generate.filter(it.who())) for it in readers]
        self.mark()
        for reader, texts in zip(readers, due):
            reader.check(texts)

    def check_live(self, readers, messages):
        self.mark()
        for reader in readers:
            reader.check(reader.due(messages))

    def check_change(self, readers):
        """Changes permissions while some persistent sessions have a queue."""
        away = [it for it in readers if it.mode == "kept" and self.generate.chance.random() < 0.5]
        present = [it for it in readers if it not in away]
        for reader in away:
            reader.client.leave()
        queued = self.broadcast()
        # Stored messages are queued after their PUBACK, possibly under the new permissions.
        stored = set(self.stored.values())
        self.check_live(present, queued)
        were_due = [it.due(queued) for it in away]
        were_readable = [{topic for topic in self.topics if it.may_read(topic)} for it in present]
        self.change()
        for reader in away:
            reader.resume(queued)
        # A loss applies at once, and an unchanged permission is not interrupted. A gain may take a moment.
        early = self.broadcast()
        self.until_indexed(readers)
        self.mark()
        for reader, readable in zip(present, were_readable):
            reader.check(reader.due([it for it in early if it[0] in readable]), reader.due(early))
        for reader, texts in zip(away, were_due):
            reader.check(texts & reader.due(queued), (texts | stored) & reader.due(queued) | reader.due(early))

    def run(self, seed):
        self.generate = Generator(random.Random(seed), REGISTRY)
        self.mode_with_plain_id, self.qos = self.generate.pick(["clean", "kept"]), self.generate.pick([0, 1])
        for login in TYPES:
            self.relabel(login)
        self.set_rules([self.generate.rule() for _ in range(5)])
        self.history.append((self.rules, self.fleet))
        self.recent_states = [(self.rules, self.fleet)]
        self.writers = {it: RawClient.recording(self.port, it, "writer") for it in DEVICES}
        self.broadcast()
        readers = [Reader(self, login, mode) for login in TYPES for mode in ("clean", "kept")]
        readers += [Reader(self, login, "shared") for login in ("d1", "s1")]
        for _ in range(3):
            self.check_subscribing(readers)
            self.check_subscribing(readers)
            publishers = self.generate.chance.sample(readers, 4)
            self.check_live(readers, [it for reader in publishers for it in self.publish_as(reader)])
            self.check_answers(publishers[0])
            self.check_change(readers)
        self.check_leaving(readers)

    def check_leaving(self, readers):
        """Disconnects the devices first, so that the applications see them go offline."""
        for writer in self.writers.values():
            writer.leave()
        for reader in sorted(readers, key=lambda it: it.login not in DEVICES):
            reader.until_presence(reader.due(zip(MONITORING, MONITORING)), is_online=False)
            self.check_live([reader], [])
            reader.client.leave()
            if reader.mode == "kept":
                RawClient.recording(self.port, reader.login, reader.client_id).leave()


def compare(stage, parity, settings):
    world = World(stage, settings)
    chosen = [seed for seed in seeds("0..8") if seed % 2 == parity]
    for seed in chosen:
        # The time limit applies to each seed, because a long run has hundreds.
        signal.alarm(CASE_S)
        try:
            world.run(seed)
        except BaseException:
            print(f"seed {seed}, before and after the last change:", *world.history[-2:], sep="\n")
            raise
    print(f"{len(chosen)} seeds: {world.deliveries} deliveries and {world.publishes} accepted publishes")
    print(f"applications got {world.configs} configs and {world.presences} expected monitoring messages")
    print(f"resumed sessions lost {world.withdrawn} messages through a change of their topic list")
    # A single replayed seed may permit nothing.
    counts = (world.deliveries, world.publishes, world.configs, world.presences, world.withdrawn)
    assert len(chosen) < 2 or all(counts), "the seeds have tested only denials"


def usual_thresholds(stage):
    compare(stage, 1, {})


def tiny_thresholds(stage):
    compare(stage, 0, {"ROOKERY_TEST_THRESHOLDS": "tiny"})


CLIENT_IDS = {"ann": "c1", "bob": "!c2", "new": "a"}
LEVELS = ["a", "b", "ann", "c1", "!c2"]
ACL_TOPICS = ["/".join(it) for count in (1, 2) for it in itertools.product(LEVELS, repeat=count)]
ACL_TOPICS += [f"{it}/a" for it in ACL_TOPICS[5::3]] + [f"many/{it}/{end}" for it in range(0, 40, 3) for end in "ab"]


def acl_lines(chance, users):
    """Lines as (username or None for a pattern, access, topic). Half of the files need more than 32 patterns."""

    def line(user):
        levels = [chance.choice(["a", "b", "+", *([] if user else ["%u", "%c"])]) for _ in range(chance.randrange(3))]
        levels += [] if levels and chance.random() < 0.4 else ["#"]
        return user, chance.choice(["read", "write", "readwrite", "readwrite", "deny"]), "/".join(levels)

    lines = [line(user) for user in [*users, None] for _ in range(chance.randrange(1, 5))]
    if chance.random() < 0.5:
        lines += [(users[0], "readwrite", f"many/{it}/#") for it in range(40)] + [(users[0], "deny", "many/+/a")]
    return lines


def permitted_uses(port, users, backend):
    """The (user, action, topic) triples that a server permits."""
    clients = {user: RawClient.recording(port, user, client_id) for user, client_id in zip(users, CLIENT_IDS.values())}
    observer, uses = RawClient.recording(port, backend, "observer"), set()
    for client in (observer, *clients.values()):
        same(client.connack, 0)
        client.subscribe("#", qos=0)
    topics = sorted({it.replace("ann", user) for it in ACL_TOPICS for user in (users[0], users[-1])})
    for user, client in clients.items():
        accepted = client.publish_all([(it, user) for it in topics])
        uses |= {(user, "publish", topic) for topic, is_accepted in zip(topics, accepted) if is_accepted}
    assert all(observer.publish_all([*((it, "news") for it in topics), ("end", "end")]))
    for user, client in clients.items():
        uses |= {(user, "subscribe", topic) for topic, text in client.take_through("end") if text == "news"}
    for client in (observer, *clients.values()):
        client.leave()
    return uses


def follow_steps(node, printed, user):
    """Runs the printed commands, which also add `user`, and gives that user its own topic in the printed way."""
    commands = re.findall(r"(?m)^    rookery (.*)", printed)
    [own_rule] = re.findall(r"`rookery (registry rule add .*?)`", printed)
    for command in [*commands, own_rule.replace("--publish TOPIC", "").replace("TOPIC", "end")]:
        node.run(*shlex.split(re.sub(r"\bID\b", user, command).replace("--read-password", f"--password {PASSWORD}")))


def imports_behave_as_mosquitto(stage):
    """The last user is in no imported file, and is added after the move."""
    node, narrower = Node(stage).up(), 0
    for seed in seeds("0..4"):
        signal.alarm(CASE_S)
        users, registry, port = [f"{it}{seed}" for it in CLIENT_IDS], f"plant{seed}", stage.port()
        lines = acl_lines(random.Random(seed), users[:-1])
        # Every user may read the marker: its own lines come before the patterns, and none of them denies it.
        lines = [it for it in lines if not (it[0] and it[1] == "deny" and matches(it[2], "end"))]
        lines += [(user, "read", "end") for user in users[:-1]]
        text = "".join(
            f"user {user}\ntopic {access} {it}\n" if user else f"pattern {access} {it}\n" for user, access, it in lines
        )
        acl = stage.file("acl", f"user root\ntopic readwrite #\nuser {users[-1]}\ntopic read end\n{text}")
        passwords = stage.file("passwords", "".join(f"{user}:{PASSWORD}\n" for user in [*users, "root"]))
        succeed(installed("mosquitto_passwd", "mosquitto"), "-U", passwords)
        settings = (
            f"listener {port} {HOST}\nuser root\npassword_file {passwords}\nacl_file {acl}\nset_tcp_nodelay true\n"
        )
        mosquitto = Server(
            stage, "mosquitto", [installed("mosquitto", "mosquitto"), "-c", stage.file("conf", settings)]
        )
        mosquitto.start()
        until(lambda port=port: listens(port), "Mosquitto listens")
        expected = permitted_uses(port, users, "root")
        mosquitto.stop()

        passwords.write_text("".join(passwords.read_text().splitlines(keepends=True)[:2]))
        sources = ["--passwords", passwords, "--acl", stage.file("acl", text)]
        printed = node.run("import", "mosquitto", *sources, "--registry-name", registry, "--out", registry)
        follow_steps(node, printed, users[-1])
        backend = node.json("registry", "get", registry)["id"]
        Api(node).call("POST", f"{YANDEX}/registries/{backend}/passwords", {"password": PASSWORD})
        found = permitted_uses(node.ports["mqtt"], users, backend)
        denies_client_id = any(access == "deny" and "%c" in topic for _, access, topic in lines)
        assert found <= expected, f"seed {seed} grants more: {found - expected}\n{text}"
        assert found == expected or denies_client_id, f"seed {seed} grants less: {expected - found}\n{text}"
        narrower += found != expected
    print(f"{narrower} files are narrower, through a denial with %c")

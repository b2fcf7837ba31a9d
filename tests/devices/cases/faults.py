"""Commands for devices that mostly sleep, while nodes are killed and paused.

ROOKERY_DEVICES_SECONDS (20) says how long faults go on. ROOKERY_DEVICES_SEED repeats the choices of a run, though not
its timing. The pauses in this file are the attack: nothing waits by them.
"""

import collections
import contextlib
import json
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from checker import Event, violations
from clients import PASSWORD, new_paho, session_options
from fleet_calls import Fleet, decoded
from nodes import cluster
from paho.mqtt.client import MQTT_ERR_SUCCESS
from peers import VERSIONS
from plant import DEVICES
from rest import DEADLINE_EXCEEDED, FAILED_PRECONDITION, NOT_FOUND, OK, Api, encoded
from stage import HOST, PATIENCE_S, same

from cases.calls import outcome_of

KEPT = 20
# A command is sent only when all but so many before it were seen done, so that none is forgotten unseen.
WINDOW = KEPT // 2 - 1
# Each device gets so many at least, however little the faults let through.
COMMANDS_MIN = 10


class Run:
    def __init__(self, nodes, seed):
        self.nodes, self.seed, self.healthy = nodes, seed, {it.name: threading.Lock() for it in nodes}
        self.calm, self.over = threading.Event(), threading.Event()

    def dice(self, role):
        return random.Random(f"{self.seed} {role}")

    def harm(self, name, gap_s):
        """Two of these run at once, so that at times there is no majority."""
        dice = self.dice(name)
        while not self.calm.wait(dice.uniform(*gap_s)):
            node, fault = dice.choice(self.nodes), dice.choice(["kill", "restart", "pause"])
            lasts_s = 0 if fault == "restart" else dice.uniform(0.3, 4)
            with self.healthy[node.name]:
                print(f"{time.strftime('%X')} {fault} {node.name} for {lasts_s:.1f} s", flush=True)
                assert node.process.poll() is None, f"{node.name} has ended by itself"
                if fault == "pause":
                    node.process.send_signal(signal.SIGSTOP)
                    self.calm.wait(lasts_s)
                    node.process.send_signal(signal.SIGCONT)
                else:
                    node.stop()
                    self.calm.wait(lasts_s)
                    node.start()


class Sender:
    """Sends the commands of one device, one after the other through any node, and reads their statuses."""

    def __init__(self, run, device):
        self.run, self.path, self.dice = run, f"devices/{device}/commands", run.dice(f"sender {device}")
        self.hasty = [Api(node, timeout=1.5) for node in run.nodes]
        self.patient = [Api(node) for node in run.nodes]
        self.history, self.ids, self.open = [], [], set()

    def call(self, *request, codes=(OK,)):
        while not self.run.over.is_set():
            answer = self.dice.choice(self.patient if self.run.calm.is_set() else self.hasty).once(*request)
            if answer and answer[0] != DEADLINE_EXCEEDED:
                assert answer[0] in codes, (request, answer)
                return json.loads(answer[1])
            self.run.over.wait(0.1)
        raise AssertionError(f"no answer to {request}")

    def send(self):
        number, is_short = len(self.ids), self.dice.random() < 0.15
        body = {"payload": encoded(b"%d" % number), "expiresInS": 1 if is_short else 86400}
        body["expectReply"] = self.dice.random() < 0.3
        self.ids.append(self.call("POST", self.path, body, {"idempotency-key": f"{self.path}/{number}"})["id"])
        self.history.append(Event("accepted", number, is_short))
        self.open.add(number)
        if self.dice.random() < 0.15:
            self.history.append(Event("cancel", number))
            self.call("POST", f"{self.path}/{self.ids[-1]}:cancel", codes=(OK, FAILED_PRECONDITION, NOT_FOUND))

    def look(self):
        self.history.append(Event("asked"))
        commands = [decoded(it) for it in self.call("GET", self.path).get("commands", [])]
        listed = {self.ids.index(it["id"]): it for it in commands if it["id"] in self.ids}
        assert self.open <= listed.keys(), f"lost: {self.path} lacks {self.open - listed.keys()}"
        for number, it in listed.items():
            self.history.append(Event("seen", number, status=it["status"], done=it["done"], attempts=it["attempts"]))
            if it["done"]:
                self.open.discard(number)

    def work(self):
        end = None
        while (is_sending := not self.run.calm.is_set() or len(self.ids) < COMMANDS_MIN) or self.open:
            if is_sending and len(self.ids) - min(self.open, default=len(self.ids)) < WINDOW:
                self.send()
            self.look()
            if self.run.calm.is_set() and time.monotonic() > (end := end or time.monotonic() + PATIENCE_S):
                return
            self.run.over.wait(self.dice.uniform(0.1, 0.4))


class Sleeper:
    """Wakes at any node, takes what comes for a moment, and leaves, mostly without a word."""

    def __init__(self, run, device, sender):
        self.run, self.device, self.sender, self.dice = run, device, sender, run.dice(f"device {device}")
        # Replies without a PUBACK, by the ids of their commands. They are repeated at each waking.
        self.owed = {}

    def note(self, kind, number):
        # A call that a paused node takes up after its command was forgotten makes a second one, as it may.
        if number >= len(self.sender.ids) - KEPT:
            self.sender.history.append(Event(kind, number))

    def wake(self):
        version, is_kept = self.dice.choice(VERSIONS), self.dice.random() < 0.3
        node, awake_s = self.dice.choice(self.run.nodes), self.dice.uniform(0.2, 2.5)
        pubacks, says_goodbye = self.dice.choice([0, 1, 3, 1000, 1000]), self.dice.random() < 0.3
        is_calm, replies = self.run.calm.is_set(), {}
        client = new_paho(self.device, version, is_kept, manual_ack=True)
        client.username_pw_set(self.device, PASSWORD)

        def reply(command):
            self.note("reply", self.owed[command])
            replies[client.publish(f"$me/device/events/replies/{command}", b"", 1).mid] = command

        def on_connect(_client, _data, _flags, reason, _properties):
            if not reason.is_failure:
                client.subscribe("$me/device/commands/#", 1)
                for command in list(self.owed):
                    reply(command)

        def on_message(_client, _data, message):
            nonlocal pubacks
            number, command = int(message.payload), message.topic.partition("/commands/")[2]
            self.note("received", number)
            if is_calm or (pubacks := pubacks - 1) >= 0:
                self.note("puback", number)
                client.ack(message.mid, 1)
                if command:
                    self.owed[command] = number
                    reply(command)

        def on_publish(_client, _data, mid, reason, _properties):
            if not reason.is_failure:
                self.owed.pop(replies[mid], None)

        client.on_connect, client.on_message, client.on_publish = on_connect, on_message, on_publish
        with contextlib.suppress(OSError):
            client.connect(HOST, node.ports["mqtt"], PATIENCE_S, **session_options(version, is_kept))
            end = time.monotonic() + awake_s
            while (is_calm or time.monotonic() < end) and not self.run.over.is_set():
                if client.loop(0.1) != MQTT_ERR_SUCCESS:
                    break
            if says_goodbye:
                client.disconnect()
        if client.socket():
            client.socket().close()

    def work(self):
        while not self.run.over.wait(self.dice.uniform(0.1, 1)):
            self.wake()


class Caller:
    """Calls one device through any node, and retries each call with its key until the outcome is known."""

    def __init__(self, run, device):
        self.run, self.device, self.dice = run, device, run.dice(f"caller {device}")
        self.apis, self.outcomes, self.received = [Api(node, timeout=5) for node in run.nodes], [], []

    def work(self):
        while not self.run.calm.is_set() or "succeeded" not in self.outcomes[-1:]:
            payload, answer = b"%d" % len(self.outcomes), None
            body = {"payload": encoded(payload), "timeoutS": 2, "noReply": self.dice.random() < 0.2}
            while not answer or (answer[0] == DEADLINE_EXCEEDED and "NO_REPLY" not in answer[1]):
                assert not self.run.over.wait(0.05), f"no outcome for {body}"
                path, key = f"devices/{self.device}/commands:call", {"idempotency-key": payload.decode()}
                answer = self.dice.choice(self.apis).once("POST", path, body, key)
            self.outcomes.append(outcome_of(*answer))
            if self.outcomes[-1] == "succeeded":
                same(decoded(json.loads(answer[1]))["reply"], payload)

    def answer(self):
        """The device, which keeps moving to other nodes without closing its connection properly."""
        dice = self.run.dice(f"device {self.device}")

        def on_message(client, _data, message):
            self.received.append(int(message.payload))
            if command := message.topic.partition("/commands/")[2]:
                client.publish(f"$me/device/events/replies/{command}", message.payload, dice.choice([0, 1]))

        while not self.run.over.wait(dice.uniform(0, 0.3)):
            version, is_kept, end = dice.choice(VERSIONS), dice.random() < 0.5, time.monotonic() + dice.uniform(0.3, 3)
            client = new_paho(self.device, version, is_kept)
            client.username_pw_set(self.device, PASSWORD)
            client.on_connect = lambda it, *_: it.subscribe("$me/device/commands/#", dice.choice([0, 1]))
            client.on_message = on_message
            with contextlib.suppress(OSError):
                client.connect(HOST, dice.choice(self.run.nodes).ports["mqtt"], **session_options(version, is_kept))
                while time.monotonic() < end and client.loop(0.1) == MQTT_ERR_SUCCESS:
                    pass
            if client.socket():
                client.socket().close()


def new_run(stage):
    seed = int(os.environ.get("ROOKERY_DEVICES_SEED", os.environ.get("ROOKERY_TEST_SEED", "1")))
    print(f"ROOKERY_DEVICES_SEED={seed}", flush=True)
    run = Run(cluster(stage), seed)
    Fleet(stage, run.nodes[0])
    return run


def under_faults(run, backends, devices):
    """Runs these functions side by side. The backends end after the faults, and the devices after the backends."""
    seconds = int(os.environ.get("ROOKERY_DEVICES_SECONDS", "20"))
    signal.alarm(signal.alarm(0) + seconds)
    # The system ends a node with the thread that has started it, so the threads of the pool stay until all is judged.
    with ThreadPoolExecutor(len(backends) + len(devices) + 2) as threads:
        try:
            sending, waking = ([threads.submit(it) for it in group] for group in (backends, devices))
            harming = [threads.submit(run.harm, "often", (1, 3)), threads.submit(run.harm, "seldom", (4, 10))]
            run.calm.wait(seconds)
            run.calm.set()
            for work in harming + sending:
                work.result(2 * PATIENCE_S)
        finally:
            run.calm.set()
            run.over.set()
        for work in waking:
            work.result()
        same([it.name for it in run.nodes if it.process.poll() is not None], [])


def calls_arrive_at_most_once_and_never_after_not_sent(stage):
    run = new_run(stage)
    callers = [Caller(run, device) for device in DEVICES]
    under_faults(run, [it.work for it in callers], [it.answer for it in callers])
    for caller in callers:
        print(caller.device, dict(collections.Counter(caller.outcomes)))
        same([number for number, count in collections.Counter(caller.received).items() if count > 1], [])
        same([number for number in caller.received if caller.outcomes[number].startswith("NOT_SENT")], [])
        answered = {number for number, it in enumerate(caller.outcomes) if it in ("succeeded", "delivered")}
        same(answered - set(caller.received), set())


def no_promise_is_broken(stage):
    run = new_run(stage)
    senders = {device: Sender(run, device) for device in DEVICES}
    sleepers = [Sleeper(run, device, it) for device, it in senders.items()]
    under_faults(run, [it.work for it in senders.values()], [it.work for it in sleepers])
    for device, sender in senders.items():
        ends = {it.number: it for it in sender.history if it.kind == "seen"}.values()
        print(
            device, dict(collections.Counter(it.status for it in ends)), sum(it.attempts > 1 for it in ends), "repeated"
        )
        broken = list(violations(sender.history))
        story = "\n".join(map(str, dict.fromkeys(sender.history)))
        assert not broken, f"{story}\nseed {run.seed}, {device}: {broken[:10]}"
        assert len(sender.ids) >= COMMANDS_MIN


def the_checker_finds_broken_promises(_stage):
    def seen(number, status, attempts=1):
        return Event("seen", number, status=status, done=status not in ("waiting", "sent"), attempts=attempts)

    def taken(number):
        return [Event("received", number), Event("puback", number), asked, seen(number, "delivered")]

    first, second, asked, received = Event("accepted", 0), Event("accepted", 1), Event("asked"), Event("received", 0)
    histories = [
        ([], [first, second, *taken(0), *taken(1)]),
        ([], [Event("accepted", 0, is_short=True), asked, seen(0, "expired", 0)]),
        # The answer may be older than the receipt.
        ([], [first, asked, received, seen(0, "waiting", 0), Event("puback", 0), asked, seen(0, "delivered")]),
        (["lost"], [first, asked, seen(0, "waiting", 0)]),
        (["lost"], [first, asked, seen(0, "expired", 0)]),
        (["cause"], [first, received, asked, seen(0, "delivered"), Event("puback", 0)]),
        (["cause"], [first, asked, seen(0, "canceled", 0)]),
        (["attempts"], [first, received, asked, seen(0, "waiting", 0), Event("puback", 0), seen(0, "delivered")]),
        (["attempts"], [first, Event("cancel", 0), asked, seen(0, "canceled", 0), received]),
        (["final"], [first, *taken(0), asked, seen(0, "waiting")]),
        (["order"], [first, second, *taken(1), *taken(0)]),
    ]
    for expected, history in histories:
        same(([it.split(":")[0] for it in violations(history)], history), (expected, history))

"""`format: alertmanager`, against a webhook and against the real program.

The test runner builds the current release, unless ROOKERY_ALERTMANAGER names another program."""

import json
import os
import textwrap
import time
import urllib.request

from nodes import cluster, until_serving, until_whole
from plant import DEVICES, OUTPUTS, REGISTRY
from proxies import let_time_pass
from receiver import Receiver
from stage import HOST, Server, listens, same, until

from cases.alarm_handling import add_recipe, manual, post
from cases.alarms import OFF, ON, Site, rule, seconds
from cases.alarms_in_operation import SteppedNode

HEADING = "Send alarms to Alertmanager"
# Just above the interval of the resends, so that the test also notices a late one.
RESOLVE_TIMEOUT_S = 80


def requests(stage):
    """The recipe that this replaces sent each event once, and read the labels of the device at that time."""
    site, hook = Site(stage), Receiver(stage)
    node, labels = site.node, {"hall": "device.labels.hall"}
    site.set_rules(probe=rule("probe/+", {"labels": labels}, fields={"degrees C": "json.n"}))
    site.send("d1", "probe/7", ON | {"n": 8.5})
    site.until_states("probe", d1="raised")

    def alerts():
        return [alert for request in hook.accepted() for alert in request.json()]

    # The alarm is older than the output, so only a resend can report it.
    hook.judge = lambda _: 503
    site.apply(am=hook.output(format="alertmanager"), **site.rules)
    site.until_problem("503", "am")
    hook.judge = lambda _: 200
    active = until(alerts, "the resend")[0]
    own = {"alertname": "probe", "severity": "warning", "registry_id": REGISTRY, "device_id": "d1", "key": "7"}
    same((active["labels"], "endsAt" in active), (own | {"hall": "north"}, False))
    same(active["annotations"], {"device_name": "pump-1", "degrees_C": "8.5"})
    site.until_status("am", state="ok")

    node.run("device", "add-labels", "d1", "--labels", "hall=south")
    began = time.time()
    node.run("device", "delete", "d1")
    [cleared] = until(lambda: [it for it in alerts() if "endsAt" in it], "the end")
    same(cleared["labels"], active["labels"])
    assert began + 59 < seconds(cleared["endsAt"]) < time.time() + 61, cleared

    node.run("broker", "create", "bus", "--id", "bus")
    output = hook.output(format="alertmanager")
    invalid = {"topics": ["#"], "when": "true", "each": "json", "fields": {"a": "1"}}
    cases = [(OUTPUTS, output | {key: value}, key) for key, value in invalid.items()]
    cases.append((OUTPUTS, {"format": "alertmanager", "republish": {"topic": "'a'"}}, "needs the target http"))
    for path, keys, words in [*cases, ("/rookery/v1/spaces/bus/outputs", output, "registries")]:
        code, answer = node.rest("PUT", f"{path}/invalid", keys)
        assert code == 400 and words in answer["message"], (keys, answer)
    node.run("apply", "-f", stage.file("export.yaml", node.run("export")), "--prune", "--dry-run")


class Alertmanager(Server):
    """Notifies `pager` of each alert separately, and inhibits as the manual says."""

    def __init__(self, stage):
        self.pager, self.port = Receiver(stage), stage.port()
        settings = f"""
            global: {{resolve_timeout: {RESOLVE_TIMEOUT_S}s}}
            route: {{receiver: pager, group_by: ["..."], group_wait: 0s, group_interval: 1s}}
            receivers: [{{name: pager, webhook_configs: [{{url: "{self.pager.url}"}}]}}]
            """
        file = stage.file("alertmanager.yaml", textwrap.dedent(settings) + manual(HEADING, 1))
        program = os.environ["ROOKERY_ALERTMANAGER"]
        flags = [f"--config.file={file}", f"--storage.path={stage.folder / 'alerts'}", "--cluster.listen-address="]
        super().__init__(stage, "alertmanager", [program, *flags, f"--web.listen-address={HOST}:{self.port}"])

    def up(self):
        self.start()
        self.wait_until(lambda: listens(self.port))
        return self

    def connect(self, site):
        add_recipe(site, HEADING, {"https://alerts.example.com": f"http://{HOST}:{self.port}"})

    def call(self, query="", alerts=None):
        url, body = f"http://{HOST}:{self.port}/api/v2/alerts{query}", alerts and json.dumps(alerts).encode()
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(urllib.request.Request(url, body, {"content-type": "application/json"})) as response:
            return json.loads(response.read() or "[]")

    def listed(self, query=""):
        return {identity(it["labels"]) for it in self.call(query)}

    def notifications(self):
        alerts = [alert for request in self.pager.accepted() for alert in request.json()["alerts"]]
        return [(identity(it["labels"]), it["status"]) for it in alerts]

    def paged(self):
        return {alert for alert, status in self.notifications() if status == "firing"}

    def paging(self):
        """The alerts whose last notification says that they fire."""
        return {alert for alert, status in dict(self.notifications()).items() if status == "firing"}

    def until_agreed(self, node, *, with_pager=True):
        """The promised time is `resolve_timeout` and two minutes."""
        deadline = time.monotonic() + RESOLVE_TIMEOUT_S + 120
        while True:
            alarms = {(it["name"], it["device_id"], it["key"]) for it in node.json("alarm", "list")}
            if alarms == self.listed() and (not with_pager or alarms == self.paging()):
                return alarms
            assert time.monotonic() < deadline, (alarms ^ self.listed(), alarms ^ self.paging())
            let_time_pass(2)


def identity(labels):
    return labels["alertname"], labels["device_id"], labels.get("key", "")


def report(site, keys, *payloads):
    for device in DEVICES:
        client = site.client(device)
        client.confirm([client.send(it, f"$devices/{device}/events/probe/{key}") for key in keys for it in payloads])
    site.until_status("probe", waiting=0)


def outages(stage):
    """With the old recipe, Alertmanager kept paging for cleared alarms, and forgot active ones when it restarted."""
    nodes, alertmanager = cluster(stage, long_lease=True), Alertmanager(stage).up()
    site = Site(stage, nodes[0])
    site.set_rules(probe=rule("probe/+"))
    alertmanager.connect(site)
    until_whole(nodes)
    report(site, range(10), ON)
    same(len(alertmanager.until_agreed(site.node)), 40)

    # Alertmanager forgets everything. Of the ten keys, five have no event that would remind it.
    alertmanager.stop()
    report(site, range(3), OFF)
    report(site, range(3, 5), OFF, ON)
    report(site, range(10, 60), ON, OFF)
    alertmanager.pager.requests.clear()
    alertmanager.up()
    site.until_status("alertmanager", waiting=0)
    # 200 alarms came and went during the outage, and as many short spikes follow. Each must page, and then resolve.
    report(site, range(60, 110), ON, OFF)
    spikes = {("probe", device, str(key)) for device in DEVICES for key in range(10, 110)}
    until(lambda: spikes <= alertmanager.paged(), lambda: f"{spikes - alertmanager.paged()} page")
    # Since release 0.32, it can apply close updates in the wrong order. These are the two possible results.
    labels = {"alertname": "probe", "severity": "warning", "registry_id": REGISTRY, "device_id": "d1"}
    long_ago = {"startsAt": "2020-01-01T00:00:00Z", "endsAt": "2020-01-01T00:01:00Z"}
    alertmanager.call(alerts=[{"labels": labels | {"key": "0"}}, {"labels": labels | {"key": "3"}} | long_ago])
    same(len(alertmanager.until_agreed(site.node)), 28)

    # Rookery is down for so long that all alerts resolve, and only two nodes return.
    for node in nodes:
        node.stop()
    until(lambda: not alertmanager.listed(), "the alerts resolve")
    for node in nodes[:2]:
        node.start()
    nodes[0].wait_until(nodes[0].is_ready)
    until_serving(nodes[:2])
    same(len(alertmanager.until_agreed(site.node)), 28)
    same(post(site, ":mute", {"deviceIds": ["d1"], "durationS": 3600}), 1)
    same(len(alertmanager.until_agreed(site.node)), 21)


def recipes(stage):
    """The node's clock is ahead of Alertmanager's."""
    alertmanager, node = Alertmanager(stage).up(), SteppedNode(stage)
    node.set_clock(6)
    site = Site(stage, node.up())
    hub = {"labels": {"hub": "device.labels.?hub.orValue(device.id)"}}
    site.set_rules(offline=rule("offline", hub), hot=rule("hot", hub, fields={"1 odd name": "json.on"}))
    node.run("device", "add-labels", "d2", "--labels", "hub=d1")
    alertmanager.connect(site)
    site.evaluate("d1", "offline", ON)
    alertmanager.until_agreed(node)
    for device in "d2", "d3":
        site.evaluate(device, "hot", ON)
    same(len(alertmanager.until_agreed(node, with_pager=False)), 3)
    same(alertmanager.listed("?inhibited=false"), {("offline", "d1", ""), ("hot", "d3", "")})

    # An excursion whose two events share a request must notify somebody.
    node.run("output", "pause", "alertmanager")
    site.evaluate("d4", "hot", ON, OFF)
    site.evaluate("d1", "offline", OFF)
    node.run("output", "resume", "alertmanager")
    until(lambda: ("hot", "d4", "") in alertmanager.paging(), "the excursion pages")
    same(alertmanager.until_agreed(node), {("hot", "d2", ""), ("hot", "d3", "")})
    site.until_status("alertmanager", dead=0, state="ok")

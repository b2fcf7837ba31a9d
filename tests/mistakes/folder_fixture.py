"""A folder with one of everything that a command can destroy."""

import json

from clients import PASSWORD
from raw_client import RawClient
from stage import HOST, until

NAMES = {"registry": "plant", "device": "pump", "broker": "bus"}


def create_output(node, name, registry_id):
    """Creates a webhook output to a reserved port, on which nothing listens."""
    node.run("output", "create", name, "--registry-id", registry_id, "--http", f"http://{HOST}:{node.stage.port()}/")


def queue_message(node, broker_id):
    """Leaves an offline session with one queued message, which is also retained. Returns the session's ID."""
    RawClient.connected(node, broker_id, "sleeper", is_kept=True).subscribe("setpoint").leave()
    node.run("message", "publish", broker_id, "-t", "setpoint", "-m", "21", "-q", "1", "--retain")
    (session,) = until(lambda: node.json("queue", "list", "--space", broker_id), "the queue is listed")
    return session["persistence"]["session_id"]


class Folder:
    """All folders use the same names. A resource's ID is its name after `id_prefix`."""

    def __init__(self, node, folder, id_prefix):
        self.node, self.folder = node, folder
        self.values = NAMES | {"folder": folder, "registry_id": id_prefix + "plant"}
        for kind, name in NAMES.items():
            settings = "--registry plant" if kind == "device" else "--session-expiry 1d"
            self.run(f"{kind} create {name} --id {id_prefix}{name} --labels site=a {settings}")
            self.values[f"{kind}_password"] = self.run(f"{kind} password add {name} --password {PASSWORD}")["id"]
            certificate = self.run(f"{kind} certificate add {name} --generate-certificate {folder}")
            self.values[f"{kind}_certificate"] = certificate["fingerprint"]
        self.add_settings()
        self.add_files()
        self.values["command"] = self.run("command send pump -m start")["id"]
        self.values["session"] = session = queue_message(node, id_prefix + "bus")
        self.values["message"] = self.run(f"queue peek {session}")[0]["id"]
        self.client = RawClient.connected(node, id_prefix + "bus", "online")
        self.values["connection"] = self.run("session list --space bus --client-id online")[0]["id"]

    def run(self, line):
        return self.node.json(*line.split(), "--folder-id", self.folder)

    def add_settings(self):
        stage, folder = self.node.stage, self.folder
        url, secret = f"http://{HOST}:{stage.port()}/", stage.file("shared.secret", "0123456789abcdef" * 4)
        create_output(self.node, "archive", self.values["registry_id"])
        for line in (
            "registry rule add plant --subscribe news",
            f"registry authority add factory --registry plant --admit any --certificate-file {stage.certificate()[0]}",
            "registry yds-export add plant --name stream --database d --stream s --stream-service-account-id a",
            f"issuer create {folder} --registry plant --url {url} --audience a --shared-secret-file {secret}",
            f"authenticator create {folder} --registry plant --url {url} --username-prefix {folder}",
            f"quota set {folder} --outputs 5",
            'twin set pump {"speed":1}',
        ):
            self.run(line)

    def add_files(self):
        def write(name, content):
            return self.node.stage.file(f"{self.folder}/{name}.json", json.dumps(content))

        leak = {"name": "leak", "topics": ["$devices/+/events/leak"], "alarm": {"raise": "true"}}
        self.run(f"apply -f {write('rule', {'registries': [{'name': 'plant', 'outputs': [leak]}]})}")
        self.node.run(*f"message publish pump -q 1 -t $me/device/events/leak -m 1 --folder-id {self.folder}".split())
        until(lambda: self.run("alarm list --registry plant"), "the alarm is raised")
        rollout = {"registry": "plant", "config": {"speed": 2}}
        self.run(f"rollout start -f {write('update', rollout | {'name': 'update'})}")
        self.values["rollout_file"] = write("next", rollout | {"name": "next"})
        emptied = {"name": "plant", "folder": self.folder, "devices": [], "outputs": [], "passwords": {}}
        self.values["empty_fleet_file"] = write("fleet", {"registries": [emptied]})

    def state(self):
        lines = ["export --only-folder {folder}", "registry yds-export list plant", "message list bus"]
        lines += ["queue peek {session}", "command list pump", "issuer get {folder}", "authenticator get {folder}"]
        lines += ["alarm list --registry plant", "alarm mutes --registry plant"]
        state = {line: self.run(line.format(**self.values)) for line in lines}
        return state | {
            "config": self.run("twin get pump")["config"],
            "rollouts": [(it["name"], it["state"]) for it in self.run("rollout list --registry plant")],
            "is_paused": self.run("output get archive")["status"]["state"] == "paused",
            "quotas": [it["quotas"] for it in self.run("quota list") if it["folder_id"] == self.folder],
        }

"""An operator's shell for one namespace, in which the commands of docs/operations/kubernetes*.md are typed."""

import base64
import json
import pathlib
import re
import shlex
import shutil
import time

from lab import REPOSITORY, wait

PAGES = [REPOSITORY / "docs/operations" / name for name in ("kubernetes.md", "kubernetes-recovery.md")]
BLOCKS = re.findall(r"^```\w*\n(.*?)^```$", "".join(it.read_text() for it in PAGES), re.MULTILINE | re.DOTALL)

BEGUN = time.monotonic()


class Release:
    """The lab has Helm 4, and the test runner installs Helm 3."""

    def __init__(self, lab, namespace, helm=4):
        self.lab, self.namespace, self.helm = lab, namespace, helm
        self.folder = lab.directory / namespace
        shutil.copytree(REPOSITORY / "deploy", self.folder / "deploy")
        (self.folder / "bin").mkdir()
        if helm == 3:
            (self.folder / "bin/helm").symlink_to(pathlib.Path(__file__).resolve().parents[2] / ".cache/helm-3/bin/helm")
        assert self.run("helm version --short").startswith(f"v{helm}.")

    def say(self, step):
        print(f"{time.monotonic() - BEGUN:4.0f} s  {self.namespace}: {step}", flush=True)

    def attempt(self, commands):
        script = f"PATH={shlex.quote(str(self.folder / 'bin'))}:$PATH\n{commands}"
        return self.lab.script("run", "bash", "-euo", "pipefail", "-c", script, cwd=self.folder)

    def run(self, commands):
        done = self.attempt(commands)
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def block(self, words):
        """The manual's block of commands that has these words, for this namespace."""
        (found,) = [it for it in BLOCKS if words in it]
        return re.sub(r"\biot\b", self.namespace, found)

    def type(self, words, more="", replacing=None):
        """Types that block, with `more` at the end of its last line."""
        block = self.block(words).rstrip()
        for old, new in (replacing or {}).items():
            block = block.replace(old, new)
        return self.run(f"{block} {more}")

    def kubectl(self, words):
        return self.run(f"kubectl -n {self.namespace} {words}")

    def upgrading(self, words):
        return f"helm upgrade rookery deploy/helm/rookery --namespace {self.namespace} --reuse-values {words}"

    def upgrade(self, words=""):
        return self.run(self.upgrading(words))

    def refusal(self, words):
        """The error of an upgrade that must fail."""
        done = self.attempt(self.upgrading(words))
        assert done.returncode != 0, done.stdout
        return done.stderr

    def install(self, words, chart="deploy/helm/rookery"):
        self.run(f"helm install rookery {chart} --namespace {self.namespace} --create-namespace {words}")
        (self.folder / "ca.crt").write_text(self.secret("rookery-tls", "ca.crt"))

    def rolls_out(self):
        for name in ("rookery", "rookery-edge"):
            self.kubectl(f"rollout status statefulset {name}")

    def evict(self, pod, query=""):
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}/eviction{query}"
        return self.attempt(f"echo '{eviction}' | kubectl create --raw '{path}' -f -")

    def pod_ids(self):
        return {it["metadata"]["uid"] for it in self.pods().values()}

    def get(self, what):
        return json.loads(self.kubectl(f"get {what} -o json"))

    def secret(self, name, key):
        return base64.b64decode(self.get(f"secret {name}")["data"][key]).decode()

    def address(self, service):
        return self.get(f"service {service}")["spec"]["clusterIP"]

    def pods(self):
        """Those of the nodes, by name."""
        pods = self.get("pods --selector 'app.kubernetes.io/component in (voter, edge)'")["items"]
        return {it["metadata"]["name"]: it for it in pods}

    def ask(self, words, pod="rookery-0"):
        """What a command in a pod prints, also if it fails; None without an answer."""
        done = self.attempt(f"kubectl -n {self.namespace} exec {pod} -- rookery {words} --format json")
        return json.loads(done.stdout) if done.stdout.startswith(("{", "[")) else None

    def create(self, kind, name, more=""):
        """The id of a new resource. An attempt that fails may have made it."""

        def made():
            resource = self.ask(f"{kind} create {name} {more}")
            owner = re.search(r"--registry-id \w+|$", more)[0]
            listed = [resource] if resource else self.ask(f"{kind} list {owner}") or []
            return next((it["id"] for it in listed if it["name"] == name), None)

        return wait(made, f"the {kind} {name} is made")

    def registries(self, pod="rookery-0"):
        return [it["name"] for it in wait(lambda: self.ask("registry list", pod), f"{pod} lists registries")]

    def settles(self, voters, learners=0):
        """Waits until all pods are ready, and are the nodes of one healthy cluster. Returns its status."""

        def status():
            pods = self.pods()
            if len(pods) != voters + learners or not all(map(is_ready, pods.values())):
                return None
            done = self.attempt(f"kubectl -n {self.namespace} exec rookery-0 -- rookery cluster status --format json")
            told = json.loads(done.stdout) if done.returncode == 0 else {"nodes": []}
            roles = sorted(node["role"] for node in told["nodes"])
            serving = {node["name"] for node in told["nodes"] if node["state"] in ("leader", "follower", "learner")}
            return told if serving == set(pods) and roles == ["learner"] * learners + ["voter"] * voters else None

        return wait(status, f"{self.namespace} has {voters} voters and {learners} learners")

    def stop(self):
        self.type("--for=delete pod")

    def remove(self):
        """Gives the cores back to the other releases."""
        self.run(f"kubectl delete namespace {self.namespace} --wait=false")

    def describe(self):
        """What helps to understand a failure."""
        kubectl = f"kubectl -n {self.namespace} --request-timeout=20s"
        done = self.attempt(f"""
            set +e
            {kubectl} get pods,pvc,jobs -o wide
            {kubectl} get events --field-selector type=Warning | tail -20
            {kubectl} exec rookery-0 -- rookery cluster status
            for pod in $({kubectl} get pods -o name); do echo "$pod"; {kubectl} logs --tail=30 "$pod"; done
        """)
        return f"--- {self.namespace}\n{done.stdout}{done.stderr}"


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

"""Which cluster a command reaches, and with which token.

The cases that may use a default address run in a network namespace of their own.
"""

import hashlib
import itertools
import json
import os
import pathlib
import shutil
import socket

from clients import PASSWORD
from isolation import Isolation
from nodes import Node
from proxies import Proxy
from shell import Shell
from stage import HOST, same, succeed, until

DEFAULT_ENDPOINT = f"{HOST}:8443"
SETTINGS = ("endpoint", "token-file", "ca-file", "tls-name", "data-dir")
# Each source has a token of its own, which can read only the folder of that name.
TOKENS = ("token-file", "data-dir", "local", "endpoint-login", "default-login", "with-token", "with-login")
CONTEXTS = ("with-token", "with-login", "with-nothing")


class ForwardedPort(Proxy):
    def serve(self, client):
        self.join(client)


def isolate(stage):
    Isolation(stage)
    if (service := pathlib.Path("/var/lib/rookery")).exists():
        succeed("mount", "-t", "tmpfs", "rookery-test", service)


def variable(setting):
    return "ROOKERY_" + setting.upper().replace("-", "_")


def save_login(directory, endpoint, token):
    """Stands in for `rookery login`, which the identity suite runs with a context."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / f"{hashlib.sha256(endpoint.encode()).hexdigest()[:32]}.token").write_text(token)


class TwoClusters:
    """`copy` is restored from `original`, so both accept every token, and only the CLI keeps them apart.

    The default address leads to `original`. `--endpoint` and all contexts name one forwarded port, which can lead to
    either cluster."""

    def __init__(self, stage):
        isolate(stage)
        self.stage, original, copy = stage, Node(stage, "original", ports={"api": 8443}).up(), Node(stage, "copy")
        self.tokens = {name: original.token("--grant", f"{name}=viewer") for name in TOKENS}
        original.run("backup", "create", "tokens.backup")
        original.run("backup", "restore", "tokens.backup", "--to", copy.data)
        self.nodes = original, copy.up()
        for node, folder in itertools.product(self.nodes, TOKENS):
            same(node.rest("POST", "/iot-devices/v1/registries", {"folderId": folder, "name": node.name})[0], 200)
        self.ca = stage.file("both.pem", "".join((it.data / "pki/ca.pem").read_text() for it in self.nodes))
        self.port = ForwardedPort(stage, None)
        self.values = {"endpoint": f"{HOST}:{self.port.port}", "ca-file": str(self.ca), "tls-name": "localhost"}
        self.values["token-file"] = str(stage.file("given.token", self.tokens["token-file"]))
        self.values["data-dir"] = str(self.data_directory("given", "data-dir"))
        self.beside_a_node = self.data_directory("work/rookery-data", "local").parent
        self.shells = {has_logins: self.shell(has_logins) for has_logins in (False, True)}

    def data_directory(self, path, token):
        self.stage.file(f"{path}/pki/ca.pem", self.ca.read_text())
        return self.stage.file(f"{path}/admin.token", self.tokens[token]).parent

    def shell(self, has_logins):
        shell, endpoint = Shell(self.stage, f"home-{has_logins}"), self.values["endpoint"]
        # Stands in for the system's CAs, so that every combination gets as far as a token.
        shell.environment["SSL_CERT_FILE"] = str(self.ca)
        token = ["--token-file", self.stage.file("context.token", self.tokens["with-token"])]
        for name in CONTEXTS:
            shell.run("context", "add", name, "--endpoint", endpoint, *(token if name == "with-token" else []))
        save_login(shell.configuration / "contexts/with-login", endpoint, self.tokens["with-login"])
        if has_logins:
            save_login(shell.configuration / "logins", endpoint, self.tokens["endpoint-login"])
            save_login(shell.configuration / "logins", DEFAULT_ENDPOINT, self.tokens["default-login"])
        return shell

    def observe(self, row, program=None):
        """The cluster and the token, or the exit code."""
        shell, selector = self.shells[row["has_logins"]], row["selector"]
        self.port.server_port = next(it.ports["api"] for it in self.nodes if it.name == row["forwarded_to"])
        # Unless it is under test, the current context is one whose token would show.
        current = {"none": "", "current": row["context"]}.get(selector, "with-token")
        (shell.configuration / "current-context").write_text(current)
        flags = [f"--{it}={self.values[it]}" for it in row["flags"]] + [f"--context={row['context']}"] * (selector == "flag")
        variables = {variable(it): self.values[it] for it in row["variables"]}
        variables |= {"ROOKERY_CONTEXT": row["context"]} if selector == "variable" else {}
        cwd = self.beside_a_node if row["has_local_node"] else None
        ended = shell.attempt("registry", "list", "-o", "json", *flags, variables=variables, cwd=cwd, program=program)
        if ended.returncode != 0:
            assert ended.returncode == 2 or "no access token" in ended.stderr, (row, ended)
            return ended.returncode
        same(ended.stderr, "")
        [registry] = json.loads(ended.stdout)
        return registry["name"], registry["folder_id"]


def without_context(row):
    """The rules of release 0.9.0."""
    given = {*row["flags"], *row["variables"]}
    cluster, login = (row["forwarded_to"], "endpoint-login") if "endpoint" in given else ("original", "default-login")
    sources = {it: it in given for it in ("token-file", "data-dir")}
    sources |= {login: row["has_logins"], "local": row["has_local_node"]}
    return next(((cluster, token) for token, is_present in sources.items() if is_present), 1)


def expected(row):
    in_context = 1 if row["context"] == "with-nothing" else (row["forwarded_to"], row["context"])
    flags, variables = row["flags"], row["variables"]
    match row["selector"]:
        case "flag":
            return 2 if flags else in_context
        case "variable" if variables:
            return 2
        case "variable" if flags:
            return without_context(row) if {"endpoint", "data-dir"} & set(flags) else 2
        case "variable":
            return in_context
        case "current" if not (flags or variables or row["has_local_node"]):
            return in_context
    return without_context(row)


def rows(settings_max):
    """Tries every context where one applies, and otherwise rotates the contexts and the forwarded port's target."""
    rotation = itertools.cycle([*itertools.product(CONTEXTS, ("copy", "original")), ("with-token", "copy")])
    for sources in itertools.product((None, "flags", "variables"), repeat=len(SETTINGS)):
        given = {kind: [it for it, at in zip(SETTINGS, sources, strict=True) if at == kind] for kind in ("flags", "variables")}
        if len(SETTINGS) - sources.count(None) > settings_max:
            continue
        others = itertools.product(("none", "current", "variable", "flag"), (False, True), (False, True))
        for selector, has_logins, has_local_node in others:
            row = given | {"selector": selector, "has_logins": has_logins, "has_local_node": has_local_node}
            for context, target in itertools.islice(rotation, 1 if any(sources) else 3):
                yield row | {"context": context, "forwarded_to": target}


def check_selection(stage, settings_max):
    """With ROOKERY_TEST_PREVIOUS_RELEASE, also checks that the previous release agrees wherever no context is selected."""
    clusters, previous = TwoClusters(stage), os.environ.get("ROOKERY_TEST_PREVIOUS_RELEASE")
    for row in rows(settings_max):
        same((row, clusters.observe(row)), (row, expected(row)))
        if previous and row["selector"] == "none":
            same((row, clusters.observe(row, previous)), (row, expected(row)))


def selection(stage):
    check_selection(stage, 1)


def every_selection(stage):
    check_selection(stage, len(SETTINGS))


def management(stage):
    isolate(stage)
    node, shell = Node(stage, settings={"ROOKERY_CLUSTER__DISPLAY_NAME": "Plant 7"}), Shell(stage)
    endpoint, secret = f"{HOST}:{node.ports['api']}", "a-token-that-is-not-yet-valid"
    same(shell.json("context", "list"), [])

    # The server is not running, the paths are relative, and the variables belong to another cluster.
    (shell.home / "team.token").write_text(secret)
    flags = ["--endpoint", endpoint, "--ca-file", "../n1/pki/ca.pem", "--folder-id", "north"]
    added = shell.run("context", "add", "team", *flags, "--token-file", "team.token", variables={"ROOKERY_TLS_NAME": "x"})
    same(added, "warning: the path in --ca-file does not exist yet\n")
    shell.run("context", "add", "bare", *flags, variables={"ROOKERY_TOKEN_FILE": str(node.token_file)})
    assert secret not in "".join(it.read_text() for it in shell.configuration.rglob("*.json"))
    same([(it["name"], it["current"]) for it in shell.json("context", "list")], [("bare", False), ("team", False)])
    for arguments, cause in (
        (["team", "--endpoint", endpoint], "already exists"),
        (["../x", "--endpoint", endpoint], "a context name must"),
        (["x"], "needs the flag --endpoint"),
        (["x", "--endpoint", "host:port"], "--endpoint must be"),
        (["x", "--endpoint", endpoint, "--mqtt-address", "host"], "--mqtt-address must be"),
        (["x", "--endpoint", endpoint, "--folder-id="], "must not be empty"),
        (["x", "--endpoint", endpoint, "--token-file", "/dev/stdin"], "only during this command"),
    ):
        assert cause in shell.run("context", "add", *arguments, code=1), cause
    assert "no context" in shell.run("context", "use", "typo", code=1)
    assert "no context" in shell.run("status", "--context", "typo", code=2)

    node.up()
    for folder in "north", "south", "west":
        node.run("registry", "create", f"{folder}-plant", "--folder-id", folder)
    (shell.home / "team.token").write_text(node.token("--grant", "north=editor", "--grant", "south=viewer"))
    same(shell.run("context", "use", "team"), "")
    shown = shell.json("context", "show", cwd=stage.folder)
    facts = {"name": "team", "cluster_name": "Plant 7", "role": "none", "folders": ["north", "south"]}
    facts |= {"grants": ["north=editor", "south=viewer"], "cluster_id": node.json("cluster", "status")["cluster_id"]}
    same({key: shown[key] for key in facts}, facts)
    same(shell.json("registry", "list")[0]["name"], "north-plant")
    same(shell.json("registry", "list", variables={"ROOKERY_FOLDER_ID": "south"})[0]["name"], "south-plant")
    assert "rookery login --context bare" in shell.run("status", "--context", "bare", code=1)
    assert "is empty" in shell.run("status", variables={"ROOKERY_CONTEXT": ""}, code=2)
    assert 'context "team" is ignored' in shell.at_terminal("registry", "list", variables=node.variables())[1]

    # A context without a CA does not take that of a local node.
    shutil.copytree(node.data / "pki", stage.file("work/rookery-data/admin.token", "x").parent / "pki")
    shell.run("context", "add", "public", "--endpoint", endpoint, "--token-file", node.token_file)
    shell.run("status", "--context", "public", cwd=stage.folder / "work", code=1)

    # A damaged context stops only the commands that would use it.
    settings = shell.configuration / "contexts/team/context.json"
    settings.write_text(settings.read_text().replace("protected", "protectd"))
    assert f"{settings} is invalid" in shell.run("status", code=2)
    shell.run("registry", "list", variables=node.variables())
    shell.run("completion", "bash")
    shell.run("context", "delete", "team")
    same([it["current"] for it in shell.json("context", "list")], [False, False])

    node.stop()
    assert f"endpoint: {endpoint}" in shell.run("context", "show", "public", "--retry", "1", code=1).replace('"', "")


def mqtt_address(stage):
    isolate(stage)
    node, shell = Node(stage).up(), Shell(stage)
    node.run("broker", "create", "bus", "--password", PASSWORD)
    address, closed = f"{HOST}:{node.ports['mqtts']}", {"ROOKERY_MQTT_ADDRESS": f"{HOST}:{stage.port()}"}
    shell.add_context("lab", node, "--mqtt-address", address)
    shell.add_context("default-port", node)
    publish = "mqtt", "publish", "-u", "bus", "-P", PASSWORD, "-t", "a", "-m", "1", "-q", "1"
    shell.run(*publish, "--context", "lab", variables=closed)
    shell.run(*publish, variables=closed | {"ROOKERY_CONTEXT": "lab"}, code=2)
    shell.run(*publish, "--context", "default-port", "--server", address)
    shell.run("context", "use", "lab")
    shell.run(*publish)
    assert closed["ROOKERY_MQTT_ADDRESS"] in shell.run(*publish, variables=closed, code=1)
    shell.run("broker", "list", variables=closed)


def completion(stage):
    node, shell = Node(stage).up(), Shell(stage)
    node.run("registry", "create", "plant")
    for name in "pump-1", "pump-2", "old-pump", "AA:BB:01":
        node.run("device", "create", name, "--registry", "plant")
    shell.add_context("lab", node)
    (shell.home / "rookery").symlink_to(stage.program)
    script = """source <(rookery completion bash)
        COMP_LINE=$1 COMP_POINT=${#1}; read -ra COMP_WORDS <<< "$1"; COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        _rookery_with_names rookery "${1##*[ :=]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}"
    """

    def completed(line):
        environment = shell.environment | {"PATH": f"{shell.home}:{os.environ['PATH']}"}
        return succeed("bash", "-c", script, "bash", f"rookery {line}", env=environment, cwd=shell.home).strip()

    for line, names in (
        ("context use l", "lab"),
        ("status --context=l", "lab"),
        ("--context lab registry disable p", "plant"),
        ("--context lab device delete pu", "pump-1 pump-2"),
        ("--context lab twin get AA:B", "BB:01"),
        ("device disa", "disable"),
    ):
        # A starved machine can miss the deadline of a key press.
        until(lambda line=line, names=names: completed(line) == names, lambda line=line: completed(line))

    # Every Tab ran the program, which may be a container that reads the keys typed meanwhile.
    stand_in = """source <(rookery completion bash); rookery() { cat > /dev/null; echo asked; }
        for COMP_LINE in "$@"; do
            COMP_POINT=${#COMP_LINE} COMP_WORDS=(rookery "") COMP_CWORD=1 COMPREPLY=()
            _rookery_with_names rookery "" rookery; [[ "${COMPREPLY[*]}" == *asked* ]] && echo "$COMP_LINE"
        done; cat
    """
    asking = ["rookery devices get ", "rookery device list --registry p", "rookery twin get --context lab p"]
    silent_lines = ["rookery ", "rookery dev", "rookery device ", "rookery device get --", "rookery --context lab st"]
    environment = shell.environment | {"PATH": f"{shell.home}:{os.environ['PATH']}"}
    printed = succeed("bash", "-c", stand_in, "bash", *asking, *silent_lines, env=environment, input="typed\n")
    same(printed.splitlines(), [*asking, "typed"])

    # This server accepts connections and never answers. A command would wait for it far longer than `timeout`.
    silent = stage.enter_context(socket.create_server((HOST, 0)))
    flags = [f"--endpoint=http://{HOST}:{silent.getsockname()[1]}", f"--token-file={node.token_file}"]
    same(succeed("timeout", "20", stage.program, "completion", "bash", "--", *flags, "device", "get", ""), "")

"""Types the manual's Docker and Compose commands, and connects from outside the containers."""

import os
import pathlib
import re
import shutil

import yaml

from engine import REPOSITORY, attempt, eventually, import_busybox, shell

COMPOSE = "deploy/compose"
ROOKERY = "rookery --ca-file ca.pem --token-file admin.token"
PASSWORD = "Only-for-this-test-1"


def block(page, containing):
    blocks = re.findall(r"^```\w*\n(.*?)^```", (REPOSITORY / page).read_text(), re.DOTALL | re.MULTILINE)
    (found,) = [it for it in blocks if containing in it]
    return found


def store_message():
    shell(f"{ROOKERY} broker create lab --id lab --password {PASSWORD}")
    shell(f"mosquitto_pub -h localhost -p 8883 --cafile ca.pem -u lab -P {PASSWORD} -q 1 -r -t greeting -m hello")


def expect_message(port):
    command = f"mosquitto_sub -h localhost -p {port} --cafile ca.pem -u lab -P {PASSWORD} -C 1 -W 60 -t greeting"
    assert eventually(command) == "hello\n"


def demo():
    shell(block("docs/start/install.md", " demo ").replace("-it", "-d"))
    token = eventually("docker logs rookery-demo 2>&1 | grep '  token: '").split()[-1]
    printed = shell("docker logs rookery-demo")
    assert "https://localhost:8443/" in printed and "0.0.0.0" not in printed, printed
    pathlib.Path("admin.token").write_text(token)
    # The printed commands must work on the host.
    commands = re.findall(r"^  ((?:mkdir|docker cp|mosquitto_pub|docker exec \S+ rookery twin) .*)", printed, re.MULTILINE)
    assert len(commands) == 8, printed
    shell("\n".join([*commands, "cp rookery-demo/pki/ca.pem ."]))
    assert "<title>" in shell("curl --fail --silent --location --cacert ca.pem https://localhost:8443/")
    assert '"id"' in shell(f"{ROOKERY} --folder-id demo registry list --format json")
    shell("docker stop rookery-demo")


def one_node():
    shell(block("docs/start/install.md", "docker run -d").rstrip() + " serve --mqtt 0.0.0.0:1883")
    eventually("docker exec rookery rookery ready")
    shell(block("docs/start/install.md", "docker cp rookery:"))
    store_message()
    pathlib.Path("fleet.yaml").write_text("registries: [{name: plant, passwords: {main: {generate: true}}}]")
    shell(block("docs/start/install.md", "rookery() {") + """
        rookery apply -f fleet.yaml --secrets-out passwords.csv
        rookery backup create first.backup
        grep plant passwords.csv
        test -s first.backup""")
    shell("docker restart rookery")
    expect_message(8883)
    shell("docker exec rookery rookery node drain")
    drained = attempt("docker exec rookery rookery ready")
    assert drained.returncode == 1 and "not ready" in drained.stdout, drained.stdout
    image = shell("docker inspect --format '{{.Config.Image}}' rookery").strip()
    shell("docker rm --force --volumes rookery")
    denied = attempt(f"mkdir root-owned; docker run --rm -v $PWD/root-owned:/var/lib/rookery {image}")
    assert "chown -R 10001:10001" in denied.stdout, denied.stdout


def compose(directory):
    pathlib.Path("deploy").mkdir()
    file = pathlib.Path(shutil.copy(REPOSITORY / "deploy/compose.yaml", "deploy"))
    import_busybox(yaml.safe_load(file.read_text())["services"]["secrets"]["image"], directory)
    up = block("deploy/README.md", "up --wait")
    shutil.copy(REPOSITORY / "deploy/compose", "deploy")
    os.environ["OPEN_FILES_MAX"] = "4096"
    # The command of release 0.3.0. All later commands must find this cluster and its volumes.
    shell("docker compose -f deploy/compose.yaml up --wait")
    eventually(f"{COMPOSE} exec n1 rookery cluster wait")
    shell(block("deploy/README.md", " cp n1:"))
    store_message()
    expect_message(8884)
    assert shell(f"{COMPOSE} port n1 8443").strip() == "127.0.0.1:8443"
    for port in (8444, 8445):
        assert "lab" in shell(f"{ROOKERY} --endpoint localhost:{port} broker list")
    assert '"Hard": 4096' in shell(f"docker inspect $({COMPOSE} ps --quiet n1)")

    # The generated secrets and the data outlive the containers.
    shell(f"{COMPOSE} down; {up}")
    expect_message(8885)
    assert "lab" in shell(f"{ROOKERY} broker list")

    # Secrets in deploy/secrets, as release 0.3.0 required them, are still used.
    shell(f"{COMPOSE} down --volumes --timeout 1; mkdir -m 0700 deploy/secrets; openssl rand -hex 32 > deploy/secrets/admin.token")
    shell(f"{COMPOSE} create; {COMPOSE} run --rm secrets; {COMPOSE} cp n1:/run/secrets/admin.token .")
    shell(f"cmp admin.token deploy/secrets/admin.token; {COMPOSE} down --volumes")


def compose_one_node():
    project = pathlib.Path("one-node")
    project.mkdir()
    os.chdir(project)
    file, service = pathlib.Path("compose.yaml"), block("docs/start/install.md", "healthcheck:")
    file.write_text(service)
    start = block("docs/start/install.md", "docker compose up")
    assert "healthy" in shell(start)
    store_message()
    plain = f"mosquitto_sub -h localhost -p 1883 -u lab -P {PASSWORD} -C 1 -W 60 -t greeting"
    assert "refused" in attempt(plain).stdout
    assert "DNS:mqtt" in shell("openssl s_client -connect localhost:8883 | openssl x509 -noout -ext subjectAltName")

    # Opening port 1883 recreates the container, which keeps its data and its CA.
    file.write_text(service.replace("# ", ""))
    shell("docker compose up --wait")
    assert shell(plain) == "hello\n"
    expect_message(8883)
    shell("docker compose exec mqtt rookery status --strict")

    shell("docker compose exec mqtt rookery node drain")
    eventually("docker compose ps --format '{{.Health}}' | grep unhealthy")
    shell("docker compose down --volumes")
    os.chdir("..")

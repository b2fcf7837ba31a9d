"""Plays `docker compose up`: the commands in the head of compose.yaml, and its services with the image's user and environment.

    python compose.py BINARY DIRECTORY

Each service is a machine with its name. Secrets keep owner and mode of their files, as Compose mounts them on Linux.
"""

import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys

import yaml

REPOSITORY = pathlib.Path(__file__).parents[2]
sys.path += [str(REPOSITORY / "tests/operations"), str(REPOSITORY / "deploy/packages")]

import image  # noqa: E402
import machines  # noqa: E402


def prepare(directory):
    """A checkout in which somebody whose files are their own by default has typed the commands. Returns what Compose reads."""
    (directory / "deploy").mkdir()
    text = (REPOSITORY / "deploy/compose.yaml").read_text()
    (directory / "deploy/compose.yaml").write_text(text)
    commands = [line.removeprefix("#   ") for line in text.splitlines() if line.startswith("#   ")]
    assert commands.pop().startswith("docker compose "), commands
    subprocess.run(["bash", "-euc", "\n".join(["umask 077", *commands])], cwd=directory, check=True)
    return yaml.safe_load(text)


def place(root, binary, secrets, folder):
    """What is in a container before its program starts."""
    subprocess.run(["strip", "-o", root / image.SETTINGS["Entrypoint"][0].lstrip("/"), binary], check=True)
    volume = root / image.DATA
    volume.mkdir(mode=0o700)
    os.chown(volume, image.USER, image.USER)
    (root / "run/secrets").mkdir()
    for name, secret in secrets.items():
        source = folder / secret["file"]
        mounted = root / "run/secrets" / name
        shutil.copy(source, mounted)
        os.chown(mounted, source.stat().st_uid, source.stat().st_gid)


def inside(service, words):
    """A command of the container, with its user, rights and environment."""
    user, group = image.SETTINGS["User"].split(":")
    within = ["setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups", "--no-new-privs", "--bounding-set=-all", "env", "-i"]
    environment = [*image.SETTINGS["Env"], *(f"{name}={value}" for name, value in service["environment"].items())]
    return shlex.join([*within, *environment, *image.SETTINGS["Entrypoint"], *words])


def main(binary, directory):
    reason = machines.enter()
    if reason:
        print(f"not checked, because this user cannot make machines here: {reason}")
        return
    directory = pathlib.Path(directory)
    compose = prepare(directory)
    services = compose["services"]
    made = machines.Machines(directory)
    for name, service in services.items():
        place(made.root(name), binary, {it: compose["secrets"][it] for it in service["secrets"]}, directory / "deploy")
        made.execute(name, f"cd /; {inside(service, service['command'])} > /var/log/rookery.log 2>&1 &")
    try:
        for name in services:
            ready = made.execute(name, "until curl -fs http://127.0.0.1:8080/readyz; do kill -0 $(pidof rookery); sleep 0.2; done")
            assert ready.returncode == 0, f"{name}: {ready.stdout}"
        # Nodes serve as learners before they become voters.
        for _ in range(200):
            shown = made.execute("n2", inside(services["n2"], ["cluster", "status", "--format", "json"]))
            roles = re.findall(r'"role": "(\w+)"', shown.stdout)
            if shown.returncode == 0 and roles == ["voter"] * len(services):
                break
        assert shown.returncode == 0 and roles == ["voter"] * len(services), shown.stdout
        print(f"{len(roles)} voters")
    finally:
        made.close()


if __name__ == "__main__":
    main(*sys.argv[1:3])

"""Builds the packages, installs them outside of the checkout, and lets a device send a message through each.

python packages.py BINARY REPOSITORY DIRECTORY
"""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import time

# Whoever runs the tests as root runs the installed node as somebody else, as its unit does.
IS_ROOT = os.getuid() == 0


def run(*command, **options):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def from_tarball(packages, directory):
    (packed,) = packages.glob("*-linux.tar.gz")
    with tarfile.open(packed) as archive:
        archive.extractall(directory)
    (top,) = directory.iterdir()
    assert (top / "systemd/rookery.service").exists() and (top / "docs/operations/install.md").exists()
    return top / "bin/rookery"


def from_deb(packages, directory):
    """dpkg itself installs into the directory; the package's scripts know that it is not the machine."""
    (packed,) = packages.glob("*.deb")
    state = directory / "var/lib/dpkg"
    for folder in (state / "info", state / "updates", directory / "etc"):
        folder.mkdir(parents=True)
    (state / "status").touch()
    (directory / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    (directory / "etc/group").write_text("root:x:0:\n")
    installing = [
        "dpkg",
        f"--instdir={directory}",
        f"--admindir={state}",
        "--force-depends",
        "--force-script-chrootless",
    ]
    if not IS_ROOT:
        run("dpkg-deb", "--extract", packed, directory)
        return directory / "usr/bin/rookery"
    run(*installing, "--install", packed)
    accounts = dict(line.split(":", 1) for line in (directory / "etc/passwd").read_text().splitlines())
    assert "rookery" in accounts and (directory / "etc/rookery").stat().st_mode & 0o7777 == 0o2750
    unit = (directory / "lib/systemd/system/rookery.service").read_text()
    assert "ExecStart=/usr/bin/rookery " in unit
    # The README once linked to a guide that the package lacked.
    pages = directory / "usr/share/doc/rookery"
    for page in pages.rglob("*.md"):
        linked = [page.parent / it for it in re.findall(r"\]\(([^):#]+)[#)]", page.read_text())]
        missing = [it for it in linked if it.resolve().is_relative_to(pages.resolve() / "docs") and not it.exists()]
        assert not missing, (page, missing)
    # Whoever installs it again, as an upgrade does, keeps what they have written.
    settings = directory / "etc/rookery/rookery.toml"
    settings.write_text(settings.read_text() + "# mine\n")
    run(*installing, "--force-confold", "--install", packed)
    assert settings.read_text().endswith("# mine\n")
    # The installation failed if the configuration file had been deleted.
    kept = settings.rename(settings.with_suffix(".kept"))
    run(*installing, "--install", packed)
    kept.rename(settings)
    return directory / "usr/bin/rookery"


def from_image(packages, directory):
    """The image's file system, with what `docker run` would start."""
    (packed,) = packages.glob("*-image.tar.gz")
    with tarfile.open(packed) as archive:
        (described,) = json.load(archive.extractfile("manifest.json"))
        settings = json.load(archive.extractfile(described["Config"]))["config"]
        with tarfile.open(fileobj=archive.extractfile(described["Layers"][0])) as layer:
            owner = layer.getmember(settings["Env"][1].split("=/")[1]).uid
            layer.extractall(directory, filter="fully_trusted" if IS_ROOT else "data")
    assert settings["User"] == f"{owner}:{owner}"
    if IS_ROOT:
        # Nothing but the image: its own loader and libraries.
        shown = run("chroot", f"--userspec={settings['User']}", directory, *settings["Entrypoint"], "--version")
        assert shown.startswith("rookery "), shown
    return directory / settings["Entrypoint"][0].lstrip("/")


@contextlib.contextmanager
def node(program, directory):
    directory.mkdir()
    user = []
    if IS_ROOT:
        os.chown(directory, 10001, 10001)
        user = ["setpriv", "--reuid=10001", "--regid=10001", "--clear-groups"]
    listeners = [f"--{name}=127.0.0.1:0" for name in ("mqtts", "api", "ops")]
    command = [*user, program, "serve", f"--data-dir={directory / 'data'}", *listeners]
    with open(directory / "log", "w+", encoding="utf-8") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        try:
            yield addresses(process, directory)
        finally:
            process.terminate()
            process.wait(60)


def addresses(process, directory):
    """Where the node listens, when it says that it is ready."""
    for _ in range(600):
        said = (directory / "log").read_text()
        if "\nready\n" in said:
            lines = [line.split() for line in said.splitlines()]
            return {words[0]: words[-1] for words in lines if len(words) >= 2}
        assert process.poll() is None, said
        time.sleep(0.1)
    raise AssertionError(said)


def a_device_sends_a_message(program, directory):
    with node(program, directory) as at:
        client = {"ROOKERY_DATA_DIR": str(directory / "data"), "ROOKERY_ENDPOINT": at["api"]}
        client |= {"ROOKERY_MQTT_ADDRESS": at["mqtts"], "PATH": os.environ["PATH"]}

        def rookery(*words):
            return run(program, *words, env=client, cwd=directory)

        made = {}
        for kind, words in {"registry": ["plant"], "device": ["pump", "--registry-name", "plant"]}.items():
            made[kind] = json.loads(rookery(kind, "create", *words, "--generate-password", "--format", "json"))
        logins = {kind: ["-u", it["id"], "-P", it["password"]] for kind, it in made.items()}
        rookery("mqtt", "publish", "-t", "$me/device/state", "-m", "21.5", "-q", "1", *logins["device"])
        heard = rookery("mqtt", "subscribe", "-t", "$devices/+/state", "--count", "1", *logins["registry"])
        assert "21.5" in heard, heard


def main(binary, repository, directory):
    directory = pathlib.Path(directory)
    directory.chmod(0o755)
    if not IS_ROOT:
        print("not checked, because only root runs the scripts of the package and enters the image")
    packages = directory / "packages"
    build = pathlib.Path(repository) / "deploy/packages/build"
    run(sys.executable, "-B", build, "--binary", binary, "--output", packages, "--quick")
    for install in (from_tarball, from_deb, from_image):
        root = directory / install.__name__
        root.mkdir()
        program = install(packages, root)
        a_device_sends_a_message(program, directory / f"{install.__name__}-node")
        assert "Everything was delivered." in run(program, "demo", "--once", cwd="/", env={})
        print(install.__name__)


if __name__ == "__main__":
    main(*sys.argv[1:4])

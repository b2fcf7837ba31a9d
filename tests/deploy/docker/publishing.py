"""Rehearses a release against a registry on loopback."""

import json
import pathlib
import subprocess
import sys

from engine import REPOSITORY, attempt, eventually, shell

sys.path.append(str(REPOSITORY / "deploy/packages"))

import image

SCRIPTS = REPOSITORY / "deploy/release"
# With a capital letter, as GitHub allows.
IMAGE = "localhost:5000/Acme/rookery"


def workflows():
    shell("actionlint .github/workflows/*; shellcheck deploy/release/push", cwd=REPOSITORY)


def add_other_architecture(packages, version):
    """Placeholders for the packages that the workflow builds on its other runner."""
    other, machine = ("arm64", "aarch64") if list(packages.glob("*_amd64.deb")) else ("amd64", "x86_64")
    image.archive(pathlib.Path("/bin/true"), f"rookery:{version}", other, packages)
    (packages / f"rookery_{version}_{other}.deb").touch()
    (packages / f"rookery-{version}-{machine}-linux.tar.gz").touch()


def expect_refusal(script, cause):
    done = attempt(script)
    assert done.returncode == 1 and cause in done.stdout, done.stdout


def release(packages):
    version = shell("rookery --version").split()[1]
    arguments = f"v{version} {IMAGE} {packages}"
    expect_refusal(f"{SCRIPTS}/assemble v0.0.1 {IMAGE} {packages}", f"the tag must be v{version}")
    expect_refusal(f"{SCRIPTS}/assemble {arguments}", ".deb is missing")
    add_other_architecture(packages, version)
    shell(f"{SCRIPTS}/assemble {arguments}")
    # The release page once said "See the upgrade notes", and had none.
    assert not version.endswith(".0") or "\n### Upgrade notes\n" in (packages / "NOTES.md").read_text()
    components = json.loads((packages / f"rookery-{version}.cdx.json").read_text())["components"]
    assert {"rustls", "openraft"} <= {it["name"] for it in components}
    assert shell("sha256sum --check SHA256SUMS", cwd=packages).count(": OK") == len(list(packages.iterdir())) - 1

    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": "registry"}}, "http": {"addr": "127.0.0.1:5000"}}
    pathlib.Path("registry.json").write_text(json.dumps(settings))
    registry = subprocess.Popen(["docker-registry", "serve", "registry.json"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        eventually("curl --fail --silent http://127.0.0.1:5000/v2/")
        shell(f"{SCRIPTS}/push {arguments}; {SCRIPTS}/push {arguments}")
        published = f"{IMAGE.lower()}:{version}"
        manifests = json.loads(shell(f"docker manifest inspect --insecure {published}"))["manifests"]
        assert {it["platform"]["architecture"] for it in manifests} == {"amd64", "arm64"}
        assert f"rookery {version}" in shell(f"docker run --rm {published} --version")
        chart = f"oci://{IMAGE.lower()}/charts/rookery"
        secrets = "--set secrets.existingSecret=secrets --set tls.secretName=tls"
        assert published in shell(f"helm template rookery {chart} --version {version} --plain-http {secrets}")
        (packages / "NOTES.md").write_text("changed after the checksums were written")
        expect_refusal(f"{SCRIPTS}/push {arguments}", "NOTES.md: FAILED")
    finally:
        registry.terminate()
        registry.wait()

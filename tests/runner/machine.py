"""Installs the tools that the selected tests need, on a machine that has Rust, git and python3."""

import os
import re
import resource
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from .jobs import ROOT, Command, Job, Result, succeeds

TESTS = ROOT / "tests"
PYTHON = TESTS / ".venv/bin/python"
PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()

# The newest releases on conda-forge.
BUF_VERSION = "1.66.0"
CARGO_DENY_VERSION = "0.19.0"
GRPCURL_VERSION = "1.9.3"
HELM_VERSION = "4.2.0"
HELM_3_VERSION = "3.19.0"
MDBOOK_VERSION = "0.5.2"
VAULT_VERSION = "2.0.1"

ALERTMANAGER_VERSION = "0.35.0"
ALERTMANAGER = TESTS / f".cache/alertmanager-{ALERTMANAGER_VERSION}"
KEYCLOAK_VERSION = "26.8.4"
KEYCLOAK_ARCHIVE = TESTS / f".cache/keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz"


@dataclass(frozen=True)
class Runtime:
    """A language's tools, which the user installs because Debian's are too old."""

    name: str
    version_min: str
    # The first number that this prints is the version.
    version_command: Command

    def is_installed(self) -> bool:
        try:
            output = subprocess.run(self.version_command, capture_output=True, text=True, check=False).stdout
        except OSError:
            return False
        found = re.search(r"\d+(\.\d+)*", output)
        return found is not None and [*map(int, found[0].split("."))] >= [*map(int, self.version_min.split("."))]


@dataclass(frozen=True)
class Tool:
    # Debian packages, each with a command or file that proves that the package, or an equivalent, is installed.
    debian: Mapping[str, str] = field(default_factory=dict)
    # Directories under tests/ with a requirements.txt or a package.json.
    pip: str = ""
    npm: str = ""
    runtimes: Sequence[Runtime] = ()


GO = [Runtime("Go", "1.27", ["go", "version"])]
JAVA = [Runtime("JDK", "25", ["javac", "--version"]), Runtime("Maven", "3.10", ["mvn", "--batch-mode", "--version"])]
NODE = [Runtime("Node.js", "26", ["node", "--version"])]
TOOLS = {
    "cc": Tool({"gcc": "cc", "libc6-dev": "/usr/include/stdio.h"}),
    # Commands that the harness runs for every node.
    "server": Tool({"openssl": "openssl", "procps": "kill", "util-linux": "setpriv"}),
    "alertmanager": Tool(runtimes=GO),
    "arm64": Tool(
        {
            "gcc-aarch64-linux-gnu": "aarch64-linux-gnu-gcc",
            "libc6-dev-arm64-cross": "/usr/aarch64-linux-gnu/include/stdio.h",
            "qemu-user": "qemu-aarch64",
        }
    ),
    "axe": Tool(npm="console", runtimes=NODE),
    "balancers": Tool(
        {"haproxy": "haproxy", "nginx": "nginx", "libnginx-mod-stream": "/usr/lib/nginx/modules/ngx_stream_module.so"}
    ),
    "browser": Tool({"chromium": "chromium", "chromium-driver": "chromedriver"}),
    "buf": Tool(),
    "c++": Tool({"g++": "c++"}),
    "cargo-deny": Tool(),
    "certificate-authorities": Tool({"easy-rsa": "/usr/share/easy-rsa/easyrsa", "golang-cfssl": "cfssl"}),
    "clickhouse": Tool({"clickhouse-server": "clickhouse-server"}),
    "clippy": Tool(),
    "containers": Tool(
        {
            "busybox-static": "/usr/share/doc/busybox-static",
            "conntrack": "conntrack",
            "docker-registry": "docker-registry",
            "docker.io": "dockerd",
        }
    ),
    "curl": Tool({"curl": "curl"}),
    "embedded-tls": Tool(
        {
            "libbearssl-dev": "/usr/include/bearssl.h",
            "libmbedtls-dev": "/usr/include/mbedtls/ssl.h",
            "libwolfssl-dev": "/usr/include/wolfssl/ssl.h",
        }
    ),
    "ext4": Tool({"e2fsprogs": "mkfs.ext4"}),
    "go": Tool(runtimes=GO),
    "grpcurl": Tool(),
    "helm": Tool(),
    "helm-3": Tool(),
    "influxdb": Tool({"influxdb": "influxd"}),
    "iptables": Tool({"iptables": "iptables"}),
    "java": Tool(runtimes=JAVA),
    "javascript-linters": Tool(npm="lint", runtimes=NODE),
    "jq": Tool({"jq": "jq"}),
    "keycloak": Tool(runtimes=JAVA),
    "librdkafka": Tool(pip="outputs"),
    "mdbook": Tool(),
    "mosquitto": Tool({"mosquitto": "mosquitto", "mosquitto-clients": "mosquitto_pub"}),
    "mqttjs": Tool(npm="clients", runtimes=NODE),
    "namespaces": Tool({"iproute2": "ip", "mount": "mount"}),
    "node-red": Tool(npm="outputs/node-red", runtimes=NODE),
    "openid-provider": Tool(pip="identity", npm="identity", runtimes=NODE),
    "openssl": Tool({"openssl": "openssl"}),
    "paho-c": Tool({"paho.mqtt.c-examples": "paho_c_pub"}),
    "postgresql": Tool({"postgresql": "pg_ctlcluster"}),
    "prometheus": Tool({"prometheus": "promtool"}),
    "protoc": Tool({"protobuf-compiler": "protoc", "libprotobuf-dev": "/usr/include/google/protobuf/timestamp.proto"}),
    "python": Tool(pip="clients"),
    "python-linters": Tool(pip="lint"),
    "rclone": Tool({"rclone": "rclone", "fuse3": "fusermount3"}),
    "rustfmt": Tool(),
    "sketch-libraries": Tool({"libcjson-dev": "/usr/include/cjson", "libmosquitto-dev": "/usr/include/mosquitto.h"}),
    "terminal": Tool({"bsdutils": "script"}),
    "tinyproxy": Tool({"tinyproxy-bin": "tinyproxy"}),
    "typescript": Tool(npm="clients", runtimes=NODE),
    "zigbee2mqtt": Tool(npm="outputs/zigbee2mqtt", runtimes=NODE),
    "valgrind": Tool({"valgrind": "valgrind"}),
    "vault": Tool(),
    "virtual-machine": Tool(
        {"mmdebstrap": "mmdebstrap", "openssh-client": "ssh", "qemu-system-x86": "qemu-system-x86_64"}
    ),
    # The runner builds these.
    "instruction-guard": Tool(),
    "other-release": Tool(),
    "previous-release": Tool(),
    "tracing-server": Tool(),
}
# Installed with a tool where possible. The tests also run without these packages.
RECOMMENDED = {
    "browser": {"chromium-headless-shell": "chromium-headless-shell"},
    "cc": {"ca-certificates": "/etc/ssl/certs/ca-certificates.crt"},
}


def set_environment() -> None:
    # Debian keeps servers and `ip` out of an ordinary user's path.
    os.environ["PATH"] += f":{Path.home() / '.cargo/bin'}:/usr/sbin:/sbin"
    for name in ("buf", "cargo-deny", "grpcurl", "helm", "mdbook", "vault"):
        os.environ["PATH"] += f":{TESTS / '.cache' / name / 'bin'}"
    os.environ["ROOKERY_TEST_PYTHON"] = str(PYTHON)
    os.environ.setdefault("ROOKERY_ALERTMANAGER", str(ALERTMANAGER))
    if os.environ.get("CI"):
        # CI compiles only once.
        os.environ.setdefault("CARGO_INCREMENTAL", "0")
    # Some tests hold hundreds of sockets at once.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if not shutil.which("cargo"):
        sys.exit("tests/run: cargo is missing: install Rust from https://rustup.rs")


class Installer:
    """A failed installation affects only the tests that need the tool."""

    def __init__(self, run: Callable[[Job], Result]) -> None:
        self._run = run
        # Several tools share a package.json, and two runs of npm in one directory damage each other's files.
        self._npm_locks = {tool.npm: threading.Lock() for tool in TOOLS.values()}
        # For each requested tool, the packages that are still missing.
        self._missing: dict[str, list[str]] = {}

    def install(self, tools: Collection[str]) -> None:
        names = sorted(set(tools) - self._missing.keys())
        self._install_debian_packages(names)
        self._missing |= {name: missing_packages(TOOLS[name]) + missing_runtimes(TOOLS[name]) for name in names}
        names = [name for name in names if not self._missing[name]]
        with ThreadPoolExecutor() as pool:
            # Only one pip may change the environment at a time.
            python = pool.submit(self._install_python_packages, [name for name in names if TOOLS[name].pip])
            list(pool.map(self._install_other_packages, names))
            python.result()

    def missing(self, tools: Collection[str]) -> list[str]:
        """The packages that the user must install for these tools."""
        return sorted({package for name in tools for package in self._missing[name]})

    def _execute(self, name: str, *commands: Command, directory: Path = ROOT) -> Result:
        # A single write, because several installations run at once.
        print(f"installing {name}\n", end="", flush=True)
        result = self._run(Job(name, commands, directory))
        if not result.has_passed:
            print(f"could not install {name}; from {result.log}:", *result.output.splitlines()[-10:], sep="\n  ")
        return result

    def _install_debian_packages(self, names: Sequence[str]) -> None:
        tools = [TOOLS[name] for name in names] + [Tool(RECOMMENDED.get(name, {})) for name in names]
        packages = sorted({package for tool in tools for package in missing_packages(tool)})
        as_root = [] if os.geteuid() == 0 else ["sudo", "-n"]
        if packages and shutil.which("apt-get") and succeeds(*as_root, "true"):
            self._execute(" ".join(packages), [*as_root, Path(__file__).with_name("install-packages"), *packages])

    def _install_python_packages(self, names: Sequence[str]) -> None:
        venv = PYTHON.parents[1]
        if names:
            self._create_python_environment(venv)
        for name in names:
            for file, flags in {"requirements.txt": [], "requirements-no-deps.txt": ["--no-deps"]}.items():
                manifest = TESTS / TOOLS[name].pip / file
                command: Command = [PYTHON, "-m", "pip", "install", *flags, f"--requirement={manifest}"]
                if manifest.exists():
                    self._install_once(name, manifest, command, stamp=venv / f"installed-{name}-{file}")

    def _create_python_environment(self, venv: Path) -> None:
        if not succeeds(PYTHON, "-c", f"import pip, sys; sys.exit(sys.version_info[:2] != {sys.version_info[:2]})"):
            self._execute("a Python environment", [sys.executable, "-m", "venv", "--clear", venv])

    def _install_other_packages(self, name: str) -> None:
        downloads: dict[str, Callable[[], bool]] = {
            "alertmanager": self._install_alertmanager,
            "buf": lambda: self._install_go_program(name, f"buf={BUF_VERSION}", "github.com/bufbuild/buf/cmd/buf"),
            "cargo-deny": self._install_cargo_deny,
            "grpcurl": lambda: self._install_go_program(
                name, f"grpcurl={GRPCURL_VERSION}", "github.com/fullstorydev/grpcurl/cmd/grpcurl"
            ),
            "helm": lambda: self._install_go_program(name, f"kubernetes-helm={HELM_VERSION}", "helm.sh/helm/v4/cmd/helm"),
            "helm-3": lambda: self._install_go_program(
                name, f"kubernetes-helm={HELM_3_VERSION}", "helm.sh/helm/v3/cmd/helm"
            ),
            "keycloak": self._install_keycloak,
            "mdbook": self._install_mdbook,
            "vault": self._install_vault,
        }
        if TOOLS[name].npm:
            folder = TESTS / TOOLS[name].npm
            command = ["npm", "install", "--no-package-lock", "--no-audit", "--no-fund"]
            with self._npm_locks[TOOLS[name].npm]:
                self._install_once(name, folder / "package.json", command, stamp=folder / "node_modules/.installed")
        elif name in ("clippy", "rustfmt") and not install_component(name):
            self._missing[name].append(f"the rustup component {name}")
        elif name in downloads and not downloads[name]():
            self._missing[name].append(name)

    def _install_once(self, name: str, manifest: Path, command: Command, stamp: Path) -> None:
        """`stamp` holds a copy of the manifest that was last installed."""
        if stamp.exists() and stamp.read_text() == manifest.read_text():
            return
        packages = f"the packages in {manifest.relative_to(ROOT)}"
        if self._execute(packages, command, directory=manifest.parent).has_passed:
            stamp.write_text(manifest.read_text())
        else:
            self._missing[name].append(packages)

    def _install_alertmanager(self) -> bool:
        """ROOKERY_ALERTMANAGER can name another release."""
        if shutil.which(os.environ["ROOKERY_ALERTMANAGER"]):
            return True
        command: Command = [Path(__file__).with_name("build-alertmanager"), ALERTMANAGER_VERSION, ALERTMANAGER]
        return self._execute("Alertmanager", command).has_passed

    def _install_cargo_deny(self) -> bool:
        """Prefers the binary from conda-forge, because compiling takes several minutes."""
        if shutil.which("cargo-deny"):
            return True
        home = TESTS / ".cache/cargo-deny"
        command = ["cargo", "install", "--locked", "--debug", f"--root={home}", f"cargo-deny@{CARGO_DENY_VERSION}"]
        if shutil.which("micromamba"):
            command = from_conda_forge(f"cargo-deny={CARGO_DENY_VERSION}", home)
        return self._execute("cargo-deny", command).has_passed

    def _install_mdbook(self) -> bool:
        if shutil.which("mdbook"):
            return True
        home = TESTS / ".cache/mdbook"
        command = ["cargo", "install", "--locked", "--debug", f"--root={home}", f"mdbook@{MDBOOK_VERSION}"]
        if shutil.which("micromamba"):
            command = from_conda_forge(f"mdbook={MDBOOK_VERSION}", home)
        return self._execute("mdBook", command).has_passed

    def _install_go_program(self, name: str, conda_package: str, go_package: str) -> bool:
        """Without micromamba, compiles the same version."""
        home = TESTS / ".cache" / name
        if shutil.which(name) or (home / "bin" / Path(go_package).name).exists():
            return True
        version = conda_package.partition("=")[2]
        command = ["env", f"GOBIN={home / 'bin'}", "go", "install", f"{go_package}@v{version}"]
        if shutil.which("micromamba"):
            command = from_conda_forge(conda_package, home)
        return self._execute(name, command).has_passed

    def _install_vault(self) -> bool:
        """Debian has no package."""
        if shutil.which("vault"):
            return True
        command = from_conda_forge(f"vault={VAULT_VERSION}", TESTS / ".cache/vault")
        return bool(shutil.which("micromamba")) and self._execute("Vault", command).has_passed

    def _install_keycloak(self) -> bool:
        """The test cannot download Keycloak itself, because browser tests run without network access."""
        artifact = f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz"
        command = ["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={KEYCLOAK_ARCHIVE.parent}"]
        return KEYCLOAK_ARCHIVE.exists() or self._execute("Keycloak", command).has_passed


def from_conda_forge(package: str, home: Path) -> list[str]:
    return ["micromamba", "create", "--yes", f"--prefix={home}", "--override-channels", "--channel=conda-forge", package]


def missing_packages(tool: Tool) -> list[str]:
    return [name for name, it in tool.debian.items() if not (Path(it).exists() if "/" in it else shutil.which(it))]


def missing_runtimes(tool: Tool) -> list[str]:
    return [f"{it.name} {it.version_min} or newer" for it in tool.runtimes if not it.is_installed()]


def install_component(name: str) -> bool:
    probe = ["cargo", name.removeprefix("rust"), "--version"]
    return succeeds(*probe) or (succeeds("rustup", "component", "add", name) and succeeds(*probe))

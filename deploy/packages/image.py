"""Makes an image archive without a Docker engine, in the form that `docker save` writes."""

import contextlib
import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import tarfile
from pathlib import Path

# The same as in the Dockerfile.
USER = 10001
DATA = "var/lib/rookery"
SETTINGS = {
    "User": f"{USER}:{USER}",
    "WorkingDir": "/",
    "Env": ["PATH=/usr/local/bin", f"ROOKERY_DATA_DIR=/{DATA}", "ROOKERY_IN_CONTAINER=true"],
    "Entrypoint": ["/usr/local/bin/rookery"],
    "Cmd": ["serve"],
    "ExposedPorts": {f"{port}/tcp": {} for port in (8883, 8443, 8080, 8550)},
    "Volumes": {f"/{DATA}": {}},
}
AUTHORITIES = Path("/etc/ssl/certs/ca-certificates.crt")


def archive(program, name, architecture, output):
    """An image with the program, the libraries of this system that it needs, and nothing else."""
    layer = root_file_system(program)
    digest = hashlib.sha256(layer).hexdigest()
    config = {
        "architecture": architecture,
        "os": "linux",
        "created": "1970-01-01T00:00:00Z",
        "config": SETTINGS,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
        "history": [{"created": "1970-01-01T00:00:00Z", "created_by": "deploy/packages/build"}],
    }
    text = json.dumps(config).encode()
    described = f"{hashlib.sha256(text).hexdigest()}.json"
    manifest = [{"Config": described, "RepoTags": [name], "Layers": [f"{digest}/layer.tar"]}]
    packed = output / f"{name.replace(':', '-')}-{architecture}-image.tar.gz"
    with Tree(packed) as tree:
        tree.add("manifest.json", json.dumps(manifest).encode())
        tree.add(described, text)
        tree.add(f"{digest}/layer.tar", layer)
    return packed


def root_file_system(program):
    accounts = f"root:x:0:0:root:/:/sbin/nologin\nrookery:x:{USER}:{USER}:rookery:/{DATA}:/sbin/nologin\n"
    bytes_of_layer = io.BytesIO()
    with Tree(bytes_of_layer) as tree:
        tree.add("usr/local/bin/rookery", program.read_bytes(), mode=0o755)
        for place, library in libraries(program).items():
            # Under the name by which it is looked for, with the content of whatever file that leads to.
            tree.add(str(place).lstrip("/"), library.resolve().read_bytes(), mode=0o755)
        tree.add("etc/passwd", accounts.encode())
        tree.add("etc/group", f"root:x:0:\nrookery:x:{USER}:\n".encode())
        tree.add("etc/nsswitch.conf", b"hosts: files dns\n")
        if AUTHORITIES.exists():
            tree.add(str(AUTHORITIES).lstrip("/"), AUTHORITIES.read_bytes())
        tree.folder("tmp", mode=0o1777)
        # A new volume takes owner and mode from here.
        tree.folder(DATA, mode=0o700, owner=USER)
    return bytes_of_layer.getvalue()


def libraries(program):
    """The shared libraries of a program and its loader, by their paths in the image.

    The image has no ld.so.cache, so the loader finds only libraries in its default directories, such as that of libc.
    """
    told = subprocess.run(["ldd", str(program)], capture_output=True, text=True, check=True).stdout
    found = dict(re.findall(r"(\S+)(?: => (/\S+))? \(0x", told))
    directory = Path(found.get("libc.so.6", "/lib/libc.so.6")).parent
    # The loader's name is an absolute path, and the vDSO has no file.
    return {directory / name: Path(path or name) for name, path in found.items() if path or name.startswith("/")}


def pack(folder, packed, top):
    """A tarball of a folder, owned by root."""
    with Tree(packed) as tree:
        for file in sorted(folder.rglob("*")):
            if file.is_file():
                mode = 0o755 if os.access(file, os.X_OK) else 0o644
                tree.add(f"{top}/{file.relative_to(folder)}", file.read_bytes(), mode)


class Tree:
    """Writes a tar archive whose bytes depend on its content only; to a file compressed, to memory not."""

    level = 9

    def __init__(self, target):
        self.time = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
        self.folders = set()
        self.open = contextlib.ExitStack()
        if isinstance(target, Path):
            file = self.open.enter_context(target.open("wb"))
            target = self.open.enter_context(gzip.GzipFile("", "wb", self.level, file, mtime=0))
        self.tar = self.open.enter_context(tarfile.TarFile(fileobj=target, mode="w", format=tarfile.GNU_FORMAT))

    def __enter__(self):
        return self

    def __exit__(self, *error):
        return self.open.__exit__(*error)

    def folder(self, name, mode=0o755, owner=0):
        if name in self.folders:
            return
        above = os.path.dirname(name)
        if above:
            self.folder(above)
        self.folders.add(name)
        self._put(name, mode, owner, tarfile.DIRTYPE)

    def add(self, name, content, mode=0o644):
        if os.path.dirname(name):
            self.folder(os.path.dirname(name))
        self._put(name, mode, 0, tarfile.REGTYPE, content)

    def _put(self, name, mode, owner, kind, content=b""):
        entry = tarfile.TarInfo(name)
        entry.mode, entry.uid, entry.gid, entry.type = mode, owner, owner, kind
        entry.mtime, entry.size = self.time, len(content)
        self.tar.addfile(entry, io.BytesIO(content))

"""How long the pages of the console take with many devices. Not part of the suite.

    tests/.venv/bin/python tests/console/large.py PROGRAM [DEVICES]

Starts a node on loopback, applies the devices (50,000), and opens each page three times in Chromium. A time runs from
the change of the address to the first frame with the content. The exit code is 1 if a median is above a second.
"""

import base64
import concurrent.futures
import contextlib
import json
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from browser import Browser

DEVICES_MAX = 200_000
# Those that also have a stored state.
REPORTING_MAX = 1000
START_S, APPLY_S, GOAL_MS, ROUNDS = 60, 900, 1000, 3

MEASURE = """
const [place, content, done] = arguments;
const began = performance.now();
const look = () => {
  if (document.querySelector('main[aria-busy]') || !document.querySelector(content)) requestAnimationFrame(look);
  else requestAnimationFrame(() => setTimeout(() => done(performance.now() - began)));
};
addEventListener('hashchange', look, { once: true });
location.hash = `#/${place}`;
"""


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextlib.contextmanager
def started(program: str, folder: Path, port: int) -> Iterator[list[str]]:
    """Gives the options by which a command reaches the node."""
    data = f"--data-dir={folder}/data"
    listeners = [f"--{name}=127.0.0.1:{free_port()}" for name in ("mqtts", "ops", "peer")]
    access = [data, f"--endpoint=localhost:{port}"]
    words = [program, "serve", data, f"--api=127.0.0.1:{port}", *listeners]
    with (folder / "log").open("w") as log, subprocess.Popen(words, stdout=log, stderr=log) as node:
        try:
            end = time.monotonic() + START_S
            while subprocess.run([program, "registry", "list", *access], capture_output=True, check=False).returncode:
                if node.poll() is not None or time.monotonic() > end:
                    sys.exit(f"the node does not start:\n{(folder / 'log').read_text()}")
                time.sleep(0.2)
            yield access
        finally:
            node.kill()


def pages(registry: str, device: str) -> list[tuple[str, str]]:
    """Each address with what shows that its content is there."""
    where = urllib.parse.quote('device.labels.site == "site-3" && !online')
    lists = ["", "?order=PRESENCE", "?order=REGISTRY&descending=true", "?search=meter-42", f"?where={where}"]
    return [
        ("", ".area path.grid, .area text"),
        *[(f"devices{query}", "tbody tr") for query in lists],
        ("devices?countBy=state.firmware", ".tally progress"),
        (f"devices/{device}", ".twin tbody tr"),
        ("registries", "tbody tr"),
        (f"registries/{registry}", ".area text"),
        ("messages", ".feed li"),
        ("topics", ".tree ul summary"),
        ("audit", "tbody tr"),
        *[(name, "h1") for name in ("brokers", "sessions", "groups", "outputs", "refused", "certificates")],
        ("cluster", ".nodes article"),
        ("access", "tbody tr"),
    ]


def measure(program: str, count: int, folder: Path) -> bool:
    port = free_port()
    url = f"https://localhost:{port}"
    with started(program, folder, port) as access:
        devices = [{"name": f"meter-{at}", "labels": {"site": f"site-{at % 20}"}} for at in range(count)]
        (folder / "fleet.json").write_text(json.dumps({"registries": [{"name": "city", "devices": devices}]}))
        subprocess.run([program, "apply", "-f", folder / "fleet.json", *access], check=True, timeout=APPLY_S)
        token = (folder / "data/admin.token").read_text().strip()
        trust = ssl.create_default_context(cafile=folder / "data/pki/ca.pem")

        def call(path: str, body: object = None) -> Any:
            data = None if body is None else json.dumps(body).encode()
            request = urllib.request.Request(url + path, data, {"authorization": f"Bearer {token}"})
            with urllib.request.urlopen(request, context=trust, timeout=START_S) as answer:
                return json.load(answer)

        def report(device: dict[str, str]) -> None:
            payload = base64.b64encode(b'{"firmware": "2.1", "interval": 60}').decode()
            message = {"topic": "$me/device/state", "payload": payload, "qos": 1}
            call("/rookery/v1/messages:publish", {"entityId": device["id"], "message": message})

        reporting = call(f"/rookery/v1/devices?pageSize={REPORTING_MAX}")["devices"]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(report, reporting))
        medians = []
        with Browser(url, width=1600, is_whole=True) as browser:
            browser.sign_in(token)
            print(f"{count} devices\n  first   median  page")
            for place, content in pages(reporting[0]["registryId"], reporting[0]["id"]):
                times = []
                for _ in range(ROUNDS):
                    browser.driver.execute_async_script(MEASURE, "nothing", "h1")
                    times.append(browser.driver.execute_async_script(MEASURE, place, content))
                medians.append(statistics.median(times))
                print(f"{times[0]:4.0f} ms  {medians[-1]:4.0f} ms  /{urllib.parse.unquote(place)}", flush=True)
        return bool(max(medians) <= GOAL_MS)


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    count = int(sys.argv[2]) if len(sys.argv) == 3 else 50_000
    if not 50 <= count <= DEVICES_MAX:
        sys.exit(f"the number of devices must be from 50 to {DEVICES_MAX}")
    with tempfile.TemporaryDirectory(prefix="rookery-console-") as folder:
        sys.exit(0 if measure(sys.argv[1], count, Path(folder)) else 1)


if __name__ == "__main__":
    main()

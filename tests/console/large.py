"""How long the pages of the console take with many devices. Not part of the suite.

    tests/.venv/bin/python tests/console/large.py PROGRAM [DEVICES]

Starts a node on loopback, applies the devices (50,000), and opens each page three times in Chromium. A time runs from
the change of the address to the first frame with the content. The exit code is 1 if a median is above a second.
"""

import base64
import concurrent.futures
import json
import statistics
import subprocess
import sys
import urllib.parse
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness/python"))

from browser import Browser
from nodes import TOKEN, Node
from stage import Stage

DEVICES_MAX = 200_000
# Those that also have a stored state.
REPORTING_MAX = 1000
APPLY_S, GOAL_MS, ROUNDS = 900, 1000, 3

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


def measure(stage: Stage, count: int) -> bool:
    node = Node(stage).up()
    devices = [{"name": f"meter-{at}", "labels": {"site": f"site-{at % 20}"}} for at in range(count)]
    fleet = stage.file("fleet.json", json.dumps({"registries": [{"name": "city", "devices": devices}]}))
    subprocess.run([stage.program, "apply", "-f", fleet], env=node.variables(), check=True, timeout=APPLY_S)

    def call(path: str, body: object = None) -> Any:
        status, answer = node.rest("GET" if body is None else "POST", path, body)
        assert status == 200, answer
        return answer

    def report(device: dict[str, str]) -> None:
        payload = base64.b64encode(b'{"firmware": "2.1", "interval": 60}').decode()
        message = {"topic": "$me/device/state", "payload": payload, "qos": 1}
        call("/rookery/v1/messages:publish", {"entityId": device["id"], "message": message})

    reporting = call(f"/rookery/v1/devices?pageSize={REPORTING_MAX}")["devices"]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(report, reporting))
    medians = []
    with Browser(f"https://localhost:{node.ports['api']}", width=1600, is_whole=True) as browser:
        browser.sign_in(TOKEN)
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
    with Stage(Path(sys.argv[1]).resolve()) as stage:
        sys.exit(0 if measure(stage, count) else 1)


if __name__ == "__main__":
    main()

"""Measures what locking out a CA with many certificates costs the other clients.

    tests/.venv/bin/python tests/load/lock_out.py target/release/rookery

One CA has signed the certificate of every device, and some devices are connected. The exit code is 1 if another
client's live message waits longer than 100 ms during the dry run, the lock-out, or the devices' reconnects.
"""

import argparse
import re
import resource
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / it) for it in ("harness/python", "load/fleet")]

from fleet_meter import HEADER, measured
from fleet_nodes import Cluster
from fleet_steps import LIVE_DELAY_MAX_S, Fleet
from revocation import (
    CA,
    CONNACK_NOT_AUTHORIZED,
    SignedCertificates,
    add_authority,
    connected,
)
from stage import Stage, same


def lock_out(cluster: Cluster, *options: str) -> int:
    """Returns the number of affected devices."""
    printed = cluster.cli("registry", "authority", "lock-out", *CA, *options)
    [count] = re.findall(r"newly rejects ([\d,]+) device", printed)
    return int(count.replace(",", ""))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--devices", type=int, default=200_000)
    parser.add_argument("--connected", type=int, default=2000)
    arguments = parser.parse_args()
    if not 1 <= arguments.connected <= arguments.devices:
        parser.error("--connected must be between 1 and --devices")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    certificates = SignedCertificates(range(arguments.devices), set(range(arguments.connected)))
    with Stage(arguments.binary.resolve()) as stage:
        cluster = Cluster(stage, "2GiB")
        fleet = Fleet(cluster, arguments.devices)
        fleet.certificates = certificates
        print(HEADER)
        fleet.found({})
        fleet.import_devices()
        (cluster.folder / "factory.pem").write_bytes(certificates.authority())
        add_authority(cluster)
        ca_file = cluster.nodes[0].server.data / "pki/ca.pem"
        contexts = [certificates.tls(it, ca_file) for it in range(arguments.connected)]
        streams = [connected(cluster, it) for it in contexts]
        cluster.settle()

        with measured(cluster, "count the devices") as counting:
            same(lock_out(cluster, "--dry-run"), arguments.devices)
        with measured(cluster, "lock out, and disconnect") as locking:
            same(lock_out(cluster), arguments.devices)
            for stream in streams:
                same(stream.recv(1), b"")
        with measured(cluster, "reject the reconnects") as rejecting:
            for tls in contexts:
                connected(cluster, tls, CONNACK_NOT_AUTHORIZED).close()
    wait_s = max(row.waits_s["live"] for row in (counting, locking, rejecting))
    print(f"longest live wait {wait_s * 1000:.0f} ms (at most {LIVE_DELAY_MAX_S * 1000:.0f})")
    return int(wait_s > LIVE_DELAY_MAX_S)


if __name__ == "__main__":
    sys.exit(main())

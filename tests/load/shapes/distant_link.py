"""A link with a real round trip for TCP, to servers on loopback. A proxy would acknowledge each segment at once.

Packets for `FAR_HOST` leave through a TUN device, and return after a delay with their addresses swapped. The checksums
stay valid, and each end sees the other at `FAR_HOST`.
"""

import collections
import contextlib
import fcntl
import multiprocessing
import os
import pathlib
import select
import struct
import sys
import time
from collections.abc import Iterator

from stage import HOST, installed, succeed

FAR_HOST, DEVICE = "192.0.2.1", "distant"
ONE_WAY_S = 0.05
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
MARKER = "PRESSURE_HAS_OWN_NETWORK"


def enter_own_network() -> None:
    """Starts this script again in a new network namespace, unless it already has one."""
    if MARKER not in os.environ:
        user = ["--map-root-user"] * (os.geteuid() != 0)
        os.execvpe("unshare", ["unshare", *user, "--net", sys.executable, *sys.argv], os.environ | {MARKER: "1"})
    succeed(installed("ip", "iproute2"), "link", "set", "lo", "up")


def reflect(device: int) -> None:
    queue = collections.deque[tuple[float, bytes]]()
    while True:
        select.select([device], [], [], max(0.001, queue[0][0] - time.monotonic()) if queue else None)
        with contextlib.suppress(BlockingIOError):
            while packet := os.read(device, 2048):
                if packet[0] >> 4 == 4:
                    queue.append((time.monotonic() + ONE_WAY_S, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


@contextlib.contextmanager
def distant_link() -> Iterator[None]:
    assert MARKER in os.environ, "the link needs a network namespace of its own"
    device, ip = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK), installed("ip", "iproute2")
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    pathlib.Path(f"/proc/sys/net/ipv4/conf/{DEVICE}/route_localnet").write_text("1")
    pathlib.Path(f"/proc/sys/net/ipv4/conf/{DEVICE}/rp_filter").write_text("0")
    pathlib.Path("/proc/sys/net/ipv4/conf/all/rp_filter").write_text("0")
    succeed(ip, "link", "set", DEVICE, "up", "txqueuelen", "10000")
    succeed(ip, "route", "add", FAR_HOST, "dev", DEVICE, "src", HOST)
    process = multiprocessing.get_context("fork").Process(target=reflect, args=(device,), daemon=True)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()
        os.close(device)

"""A Debian 13 virtual machine with a real systemd. It needs no KVM, and cannot reach any network."""

import hashlib
import shlex
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from stage import HOST, Server

CACHE = Path(__file__).resolve().parents[2] / ".cache"
# Generous, because the processor is emulated.
TIMEOUT_S = 1800

# Runs as root in an empty directory.
RECIPE = r"""
mmdebstrap --variant=apt --dpkgopt=force-unsafe-io \
    --include=systemd-sysv,udev,dbus,kmod,tiny-initramfs,linux-image-cloud-amd64 \
    --include=openssh-server,procps,openssl,e2fsprogs trixie root
mkdir image
chroot root mktirfs -o /boot/initrd -m no -M no --include-modules=virtio_pci,virtio_blk "$(ls root/lib/modules)"
cp root/boot/vmlinuz-* image/kernel
cp root/boot/initrd image/initrd
ssh-keygen -q -t ed25519 -N '' -C guest -f image/key
cp image/key.pub root/etc/ssh/test.pub
printf 'AuthorizedKeysFile /etc/ssh/test.pub\nUsePAM no\n' > root/etc/ssh/sshd_config.d/test.conf
echo n1 > root/etc/hostname
echo 127.0.0.1 localhost n1 > root/etc/hosts
: > root/etc/resolv.conf
printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\nLinkLocalAddressing=no\n' \
    > root/etc/systemd/network/eth0.network
chroot root systemctl enable systemd-networkd
chroot root systemctl mask apt-daily.timer apt-daily-upgrade.timer getty.target ldconfig.service e2scrub_reap.service
mkfs.ext4 -q -d root image/disk 8G
"""


def base_image():
    """Builds the image once for each version of the recipe."""
    image = CACHE / f"guest-{hashlib.sha256(RECIPE.encode()).hexdigest()[:8]}"
    if not image.exists():
        CACHE.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
            subprocess.run(["unshare", "--mount", "sh", "-ec", RECIPE], cwd=scratch, check=True)
            Path(scratch, "image").rename(image)
    return image


class Guest(Server):
    """Boots a fresh copy of the image, with an empty second disk at /dev/vdb."""

    def __init__(self, stage):
        image, port = base_image(), stage.port()
        with (stage.folder / "second-disk").open("wb") as disk:
            disk.truncate(8 << 30)
        (stage.folder / "image").symlink_to(image)
        # With -icount, the guest's clock follows its instructions, so a busy host causes no timeouts in the guest.
        command = f"""qemu-system-x86_64 -accel tcg -cpu qemu64 -m 2048 -nodefaults -display none -serial stdio
            -icount shift=0 -kernel image/kernel -initrd image/initrd -device virtio-rng-pci
            -append 'root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 mitigations=off no_timer_check tsc=reliable'
            -drive file=image/disk,format=raw,if=virtio,snapshot=on
            -drive file=second-disk,format=raw,if=virtio,cache=unsafe
            -netdev user,id=link,restrict=on,hostfwd=tcp:{HOST}:{port}-:22 -device virtio-net-pci,netdev=link,romfile="""
        super().__init__(stage, "guest", shlex.split(command))
        options = ["StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=error", "BatchMode=yes"]
        options += ["IdentityAgent=none", "ConnectTimeout=60", "ServerAliveInterval=60", f"Port={port}"]
        options += ["ControlMaster=auto", "ControlPersist=600", f"ControlPath={stage.folder / 'ssh'}"]
        self.ssh = ["ssh", "-F", "none", "-i", image / "key", *(f"-o{it}" for it in options), f"root@{HOST}"]

    def attempt(self, script):
        """Runs a script as root, without a login shell. The script stops at its first error."""
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run([*self.ssh, f"set -e\n{script}"], text=True, timeout=TIMEOUT_S, check=False, **streams)

    def run(self, script):
        ended = self.attempt(script)
        assert ended.returncode == 0, f"{script}\n{ended.stdout}\n{self.attempt('journalctl -n 40').stdout}"
        return ended.stdout

    def wait_for(self, script):
        deadline = time.monotonic() + TIMEOUT_S
        while (ended := self.attempt(script)).returncode != 0:
            assert self.process.poll() is None and time.monotonic() < deadline, f"{script}\n{ended.stdout}"
            time.sleep(3)

    def boot(self, files):
        """Provides the contents of the directory `files` in /root, through a disk: SSH is slow under emulation."""
        archive = shutil.make_archive(files, "tar", files)
        self.command += ["-drive", f"file={archive},format=raw,if=virtio,readonly=on"]
        self.start()
        self.wait_for("true")
        self.run("tar --extract --no-overwrite-dir --file=/dev/vdc")

    def reboot(self):
        # The connection may close before the command returns.
        self.attempt("touch /run/previous-boot; systemctl reboot")
        self.wait_for("test ! -e /run/previous-boot")

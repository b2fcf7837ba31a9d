"""Follows the Debian package from installation to purge under a real systemd: `systemd.py BINARY`."""

import os
import platform
import re
import shlex
import subprocess
import sys
from pathlib import Path

from guest import Guest
from stage import Stage, same, succeed

sys.path.append(str(Path(__file__).resolve().parents[2]))

from runner import release
from runner.jobs import ROOT

SETTINGS = "/etc/rookery/rookery.toml"
DROP_IN = "/etc/systemd/system/rookery.service.d/override.conf"
# An upgrade from a release before 0.8.0 writes this file, so that a wrapper keeps Type=exec.
WRAPPER_DROP_IN = Path(DROP_IN).with_name("00-wrapper.conf")
HAS_DATA = "rookery registry get plant"


def install_page(marker):
    blocks = re.findall(r"^```\w*\n(.*?)^```", (ROOT / "docs/start/install.md").read_text(), re.DOTALL | re.MULTILINE)
    (block,) = (it for it in blocks if marker in it)
    return block


def packages(stage):
    """Builds this release's package, and the previous release's with that release's own unit and scripts."""
    files, old_source = stage.folder / "files", stage.folder / "source"
    (files / "previous").mkdir(parents=True)
    old_source.mkdir()
    succeed("git", "archive", f"--output={old_source}.tar", release.COMMIT, cwd=ROOT)
    succeed("tar", "--extract", f"--file={old_source}.tar", cwd=old_source)
    built = stage.folder / "built"
    for source, binary, directory in ((ROOT, stage.program, files), (old_source, release.BINARY, files / "previous")):
        script = source / "deploy/packages/build"
        subprocess.run([sys.executable, "-B", script, "--quick", f"--binary={binary}", f"--output={built}"], check=True)
        (package,) = built.glob("*.deb")
        package.rename(directory / package.name)
    return files


def drop_in(text):
    """The commands that replace the unit's drop-in."""
    return f"mkdir -p {Path(DROP_IN).parent}; echo {shlex.quote(text)} > {DROP_IN}; systemctl daemon-reload"


def edited(expression):
    """The command that replaces the settings with an edited copy of the packaged ones."""
    return f"sed {shlex.quote(expression)} packaged.toml > {SETTINGS}"


def expect_failed_start(guest, expression, message):
    log = guest.run(f"""
        {edited(expression)}
        journalctl -n 1 --cursor-file=cursor > /dev/null
        if systemctl restart rookery; then exit 1; fi
        systemctl stop rookery
        journalctl --sync
        journalctl --cursor-file=cursor""")
    assert message in log, log


def installation(guest):
    """`systemctl` returned before the node had written its token, so the page's last command failed."""
    guest.run(install_page("apt install"))
    guest.run(f"rookery registry create plant; cp {SETTINGS} packaged.toml")


def wrong_setting(guest):
    expect_failed_start(guest, "s/grace_period_s/grace_period/", "grace_period")


def confinement(guest):
    guest.run("chown rookery: /home; touch /tmp/token")
    expect_failed_start(guest, "s|/var/lib/rookery|/home|", "ProtectHome")
    expect_failed_start(guest, '$a admin_token_file = "/tmp/token"', "PrivateTmp")
    remedy = "net.ipv4.ip_unprivileged_port_start = 443"
    expect_failed_start(guest, r'$a [listen]\nmqtts = "0.0.0.0:443"', remedy)
    guest.run(f"echo {remedy} > /etc/sysctl.d/rookery.conf; sysctl --system; systemctl start rookery; {HAS_DATA}")


def other_directory_without_a_quorum(guest):
    guest.run("""
        mkfs.ext4 -q /dev/vdb; mkdir /mnt/ssd; echo /dev/vdb /mnt/ssd ext4 defaults 0 0 >> /etc/fstab; mount /mnt/ssd
        install -d -o rookery -g rookery /mnt/ssd/rookery
        openssl rand -hex 32 > /etc/rookery/join.secret""")
    cluster = r'[cluster]\nexpect_voters = 3\njoin_secret_file = "/etc/rookery/join.secret"\n'
    cluster += 'join = ["127.0.0.1:8550", "127.0.0.1:8551", "127.0.0.1:8552"]'
    expect_failed_start(guest, f"s|/var/lib/rookery|/mnt/ssd/rookery|; $a {cluster}", "ReadWritePaths")
    guest.run(f"""
        {drop_in(install_page("ReadWritePaths="))}
        systemctl start rookery
        systemctl stop rookery
        rm -r /mnt/ssd/rookery {DROP_IN}
        cp packaged.toml {SETTINGS}""")


def other_disk_and_own_certificate_after_a_reboot(guest):
    own_certificate = r'$a tls_cert = "/etc/rookery/tls.crt"\ntls_key = "/etc/rookery/tls.key"'
    guest.run(f"""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mqtt.example.com \
            -keyout /etc/rookery/tls.key -out /etc/rookery/tls.crt
        chmod 640 /etc/rookery/tls.key
        {edited(own_certificate)}""")
    guest.run(install_page("/etc/fstab"))
    guest.reboot()
    guest.wait_for("systemctl is-active rookery")
    guest.run(f"{HAS_DATA}; {HAS_DATA} --token-file /var/lib/rookery/admin.token")
    same(guest.run("findmnt -n -o SOURCE /var/lib/rookery"), "/dev/vdb[/rookery]\n")


def upgrade_of_a_node_that_does_not_start(guest):
    """The installation must succeed in both cases, or dpkg leaves the package unconfigured."""
    for command, warning in (("sleep infinity", "has not finished restarting"), ("false", "failed to restart")):
        guest.run(drop_in(f"[Service]\nExecStart=\nExecStart={command}"))
        printed = guest.run("dpkg --install rookery_*.deb")
        assert f"warning: rookery {warning}" in printed, printed


def purge(guest):
    guest.run(f"""
        dpkg --purge rookery
        if pgrep -x rookery; then exit 1; fi
        test ! -e {SETTINGS}
        test ! -L /etc/systemd/system/multi-user.target.wants/rookery.service
        test -s /var/lib/rookery/raft/identity.json""")


def upgrade_from_the_previous_release(guest):
    """The operator's drop-in has a wrapper script that stays the node's parent, and at first drops NOTIFY_SOCKET."""
    guest.run(rf"""
        find /var/lib/rookery -mindepth 1 -delete
        printf '#!/bin/sh\ntrap : TERM\nunset NOTIFY_SOCKET\nrookery serve --config {SETTINGS}\nexit $?\n' \
            > /usr/local/bin/wrapper
        chmod 755 /usr/local/bin/wrapper""")
    guest.run(drop_in("[Service]\nExecStart=\nExecStart=/usr/local/bin/wrapper"))
    guest.run(rf"printf '[Service]\nType=exec\n' > {WRAPPER_DROP_IN}")
    guest.run("dpkg --install previous/*.deb; systemctl enable --now rookery")
    guest.wait_for("rookery status")
    running_version = "/proc/$(pgrep -x rookery)/exe --version"
    assert release.VERSION in guest.run(running_version)
    printed = guest.run(f"""
        rookery registry create plant
        echo '# edited' >> {SETTINGS}
        apt install ./rookery_*.deb
        systemctl is-active rookery
        {HAS_DATA}
        grep edited {SETTINGS}""")
    assert "warning: rookery" not in printed, printed
    assert release.VERSION not in guest.run(running_version)
    printed = guest.run(f"""
        rm {WRAPPER_DROP_IN}
        /var/lib/dpkg/info/rookery.postinst configure 0.7.0
        systemctl is-active rookery""")
    assert "keeps Type=exec" in printed and "warning: rookery" not in printed, printed
    guest.run(f"""
        sed -i /NOTIFY_SOCKET/d /usr/local/bin/wrapper
        rm {WRAPPER_DROP_IN}
        dpkg --install ./rookery_*.deb
        systemctl show --property=Type rookery | grep notify
        systemctl is-active rookery""")


STEPS = (
    installation,
    wrong_setting,
    confinement,
    other_directory_without_a_quorum,
    other_disk_and_own_certificate_after_a_reboot,
    upgrade_of_a_node_that_does_not_start,
    purge,
    upgrade_from_the_previous_release,
    purge,
)


def main(binary):
    if os.geteuid() != 0 or platform.machine() != "x86_64":
        print("not checked, because building the virtual machine needs root on x86-64")
        return
    with Stage(Path(binary).resolve()) as stage:
        guest = Guest(stage)
        stage.callback(lambda: print(stage.last_words()))
        guest.boot(packages(stage))
        print(guest.run("systemctl --version").splitlines()[0])
        for step in STEPS:
            print(step.__name__, flush=True)
            step(guest)


if __name__ == "__main__":
    main(sys.argv[1])

"""Backups are made, and restored where the cluster was and into an empty namespace."""

import shutil

from traffic import logs_in


def back_up(release):
    """Switching backups on once failed `helm --wait`: their claim was not bound before the night."""
    release.type("--set backup.enabled=true")
    release.type("mkdir -p saved")
    assert len(list((release.folder / "saved").glob("*.backup"))) == 1


def in_place(release, login):
    """The job once stayed Pending: the first voter's volume was gone, or in another zone than the backups."""
    before = release.registries()
    release.create("registry", "made-later")
    release.stop()
    release.type("--ignore-not-found")
    restore(release)
    assert release.registries("rookery-2") == before
    logs_in(release, login, release.folder / "ca.crt")


def elsewhere(release, origin, login):
    """A device keeps its password and the CA that it trusts."""
    shutil.copytree(origin.folder / "saved", release.folder / "saved")
    release.type("--cert=saved/ca.crt")
    restore(release)
    assert "plant" in release.registries("rookery-2")
    logs_in(release, login, origin.folder / "ca.crt")


def restore(release):
    release.type("--set restore.enabled=true")
    release.type("--set restore.enabled=false")
    release.settles(voters=3)

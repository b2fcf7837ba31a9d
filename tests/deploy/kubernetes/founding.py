"""No loss of volumes makes a second cluster."""

import pathlib
import shutil

from lab import wait


def happens_once(release):
    install(release)
    first = release.settles(voters=1)["cluster_id"]
    release.create("registry", "solo")
    release.kubectl("scale statefulset rookery --replicas=3")
    release.settles(voters=3)

    # The first pod once founded an empty cluster here, and the Service led to both.
    release.type("delete pvc data-rookery-0 --wait=false")
    assert release.settles(voters=3)["cluster_id"] == first

    # With nobody to ask, too, and across a new installation.
    release.stop()
    release.run(f"helm uninstall rookery --namespace {release.namespace}")
    erase(release, "data-rookery-0")
    install(release)
    logs = f"kubectl -n {release.namespace} logs rookery-0"
    wait(lambda: "founds no cluster" in release.attempt(logs).stdout, "rookery-0 says that it only joins")
    release.kubectl("scale statefulset rookery --replicas=3")
    assert release.settles(voters=3)["cluster_id"] == first
    assert release.registries() == ["solo"]

    # Whoever deletes the release and all its volumes begins anew.
    release.stop()
    release.run(f"helm uninstall rookery --namespace {release.namespace}")
    release.kubectl("delete pvc --all")
    install(release)
    assert release.settles(voters=1)["cluster_id"] != first
    release.remove()


def install(release):
    where = f"--namespace {release.namespace} --create-namespace"
    release.run(f"helm install rookery deploy/helm/rookery {where} --set voters.replicas=1")


def erase(release, claim):
    """An empty disk in the same machine. With a new claim the pod might take the machine that another voter needs."""
    volume = release.get(f"pvc {claim}")["spec"]["volumeName"]
    folder = pathlib.Path(release.get(f"pv {volume}")["spec"]["local"]["path"])
    assert folder.is_relative_to(release.lab.directory)
    shutil.rmtree(folder)
    folder.mkdir()

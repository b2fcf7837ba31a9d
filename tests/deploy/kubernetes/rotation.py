"""The administrator's token is replaced while the nodes run."""

import http.client
import ssl

from lab import wait


def answer(release, pod, token):
    """The status with which a pod answers a call with this token."""
    context = ssl.create_default_context(cafile=release.folder / "ca.crt")
    context.check_hostname = False
    connection = http.client.HTTPSConnection(pod["status"]["podIP"], 8443, context=context, timeout=30)
    try:
        connection.request("GET", "/rookery/v1/tokens", headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().status
    except OSError:
        return None
    finally:
        connection.close()


def replace_token(release, _traffic):
    """A new token once worked only after a restart, and the old one for ever."""
    old = release.secret("rookery-secrets", "admin.token")
    pods = release.pods().values()
    wait(lambda: all(answer(release, pod, old) == 200 for pod in pods), "all pods take the first token")
    release.type("patch secret rookery-secrets")
    new = (release.folder / "admin.token").read_text().strip()
    wait(
        lambda: all((answer(release, pod, old), answer(release, pod, new)) == (401, 200) for pod in pods),
        "all pods take the new token only",
    )

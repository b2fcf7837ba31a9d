"""Expiring device certificates in the metrics, the search and `rookery status`."""

from certificates import Certificate, day
from fleet_calls import Fleet
from plant import REGISTRY
from stage import same

from cases.status import until_affected


def announced_before_the_lockout(stage):
    """Certificates expired and locked devices out, while `status --strict` passed and no metric changed."""
    fleet = Fleet(stage)
    same(fleet.gauge("certificate_expiry_timestamp_seconds"), 0)
    certificates = {
        "soon": [Certificate(stage, "soon", begins=-360, ends=5, version=1)],
        "lapsed": [Certificate(stage, "lapsed", begins=-360, ends=-2)],
        "abandoned": [Certificate(stage, "abandoned", begins=-460, ends=-100)],
        "renewed": [Certificate(stage, "renewed", begins=-360, ends=2), Certificate(stage, "renewed")],
        "short-lived": [Certificate(stage, "short-lived", begins=-4, ends=3)],
    }
    devices = {
        name: {"name": name, "certificates": [{"pem": it.pem} for it in of]} for name, of in certificates.items()
    }
    fleet.change(devices=[*fleet.registry["devices"], *devices.values()], reject_expired_certificates=False)
    same(fleet.names(where="certificate_expiring"), ["lapsed", "soon"])
    same(fleet.names(where="certificate_expires_in_s < 0"), ["abandoned", "lapsed"])
    month = fleet.search(where="certificate_expires_in_s > 0 && certificate_expires_in_s < 30 * 86400")
    same((sorted(it["name"] for it in month["devices"]), month.get("error", "")), (["short-lived", "soon"], ""))
    same((fleet.gauge("certificates_expiring"), fleet.gauge("rejects_expired_certificates")), (2, 0))
    assert abs(fleet.gauge("certificate_expiry_timestamp_seconds") - day(3).timestamp()) < 86400
    until_affected(fleet, "certificates_expiring")

    fleet.change(reject_expired_certificates=True)
    fleet.restart()
    assert "2 devices" in until_affected(fleet, "certificates_expiring", REGISTRY)[0]["detail"]
    assert "Expiring device certificates" in fleet.node.run("status", "--strict", code=1)
    same((fleet.gauge("certificates_expiring"), fleet.gauge("rejects_expired_certificates")), (2, 1))

    devices["lapsed"]["disabled"] = True
    fleet.change()
    assert "1 device " in until_affected(fleet, "certificates_expiring", REGISTRY)[0]["detail"]
    fleet.node.run("device", "certificate", "add", "soon", "--certificate-file", Certificate(stage, "soon").file)
    until_affected(fleet, "certificates_expiring")
    same(fleet.gauge("certificates_expiring"), 0)

"""Runs one row of the table."""

import dataclasses
import time
from concurrent.futures import ThreadPoolExecutor

from deployment import Deployment
from jobs import JOBS, consume_backlog
from nodes import until_whole
from stage import until

# A job works if it succeeds within this time. Otherwise `status --strict` must name the cause by then.
MINUTE_S = 60


@dataclasses.dataclass(frozen=True)
class Failure:
    """Jobs that cannot work. `status` is the text with which `status --strict` names the cause."""

    jobs: tuple
    reason: str
    status: str
    hits_other_team: bool = False
    fails_plain_status: bool = False


def error_of(job, team):
    try:
        job(team)
    except (AssertionError, OSError) as error:
        return f"{team.name}: {job.__name__}: {error!r:.600}"
    return None


def within_a_minute(attempt):
    """Repeats `attempt` until it returns no error. Returns the last error."""
    deadline = time.monotonic() + MINUTE_S
    while (error := attempt()) and time.monotonic() < deadline:
        time.sleep(1)
    return error


def check_status(node, failure):
    def error():
        strict, plain = node.attempt("status", "--strict"), node.attempt("status", "--format", "json")
        if strict.returncode != 1 or failure.status not in plain.stdout:
            return f"`status --strict` exits with {strict.returncode}, and must name {failure.status!r}:\n{strict.stdout}"
        return failure.fails_plain_status and plain.returncode != 1 and f"`status` passes:\n{strict.stdout}"

    return within_a_minute(error)


def check_jobs(deployment, phase, failure):
    """Returns the cells that are wrong."""

    def of_team(team):
        is_hit = failure and (team is deployment.troubled or failure.hits_other_team)
        for job in JOBS:
            if not (is_hit and job in failure.jobs):
                yield within_a_minute(lambda job=job: error_of(job, team))
            elif error := error_of(job, team):
                print(f"{phase}: {error:.100}\n  because {failure.reason}")

    with ThreadPoolExecutor() as pool:
        errors = [error for of_one in pool.map(lambda it: list(of_team(it)), deployment.teams) for error in of_one]
    if failure:
        errors.append(check_status(deployment.entry, failure))
    return [f"{phase}: {error}" for error in errors if error]


def check_logs(nodes):
    panics = [line for node in nodes for line in node.log.read_text().splitlines() if ": panic " in line]
    assert not panics, panics


def check_row(stage, trouble, failure=None, *, during_restart=None, disk_mib=None):
    """Every job works in both teams, except for `failure`. `during_restart` replaces that while a node is down."""
    deployment = Deployment(stage, disk_mib)
    stage.callback(check_logs, deployment.nodes)
    with trouble(deployment):
        errors = check_jobs(deployment, "during the trouble", failure)
        deployment.restarting.stop()
        errors += check_jobs(deployment, "while a node restarts", during_restart or failure)
        deployment.restarting.start()
        until(deployment.restarting.is_ready, "the restarted node serves")
        assert not errors, "\n".join(errors)
    until_whole(deployment.nodes)
    errors = check_jobs(deployment, "after the trouble", None)
    assert not errors, "\n".join(errors)
    for team in deployment.teams:
        assert not within_a_minute(lambda team=team: error_of(consume_backlog, team))
        until(lambda team=team: team.acknowledged <= team.archived(), "the archive has every acknowledged event")
    until(lambda: deployment.entry.attempt("status").returncode == 0, lambda: deployment.entry.attempt("status"))
    return deployment

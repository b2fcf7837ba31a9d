"""Troubles against jobs. Each job works in both teams, also while a node restarts, unless its row says why it cannot."""

import troubles
from check import Failure, check_row
from jobs import (
    JOBS,
    authenticate,
    call,
    patch_twin,
    publish_event,
    publish_state,
    raise_alarm,
)
from stage import until

# The jobs that add a message to a queue.
QUEUING = (publish_event, publish_state, raise_alarm)


def no_trouble(stage):
    node = check_row(stage, troubles.nothing).entry
    until(lambda: node.attempt("status", "--strict").returncode == 0, lambda: node.attempt("status", "--strict"))


def crowded_disk(stage):
    no_room = Failure(
        QUEUING,
        "only one of the running nodes has room, and a message needs two",
        "disk",
        hits_other_team=True,
        fails_plain_status=True,
    )
    check_row(stage, troubles.crowded_disk, during_restart=no_room, disk_mib=500)


def backlog_fills_its_share(stage):
    at_share = Failure(QUEUING, "the rest of the disks is for other teams", "ingest-7d4f9", fails_plain_status=True)
    check_row(stage, troubles.forgotten_backlog, at_share, disk_mib=300)


def dead_webhook(stage):
    full = Failure(
        (publish_event, publish_state),
        "an output without a limit drops nothing",
        "archive is full",
        fails_plain_status=True,
    )
    check_row(stage, troubles.dead_webhook, full)


def unanswered_calls(stage):
    check_row(stage, troubles.unanswered_calls, Failure((call,), "the folder has its share of waiting calls", "waiting"))


def forgotten_session(stage):
    check_row(stage, troubles.forgotten_session, Failure(QUEUING, "the folder is at its quota", "ingest-7d4f9"))


def firmware_download(stage):
    check_row(stage, troubles.firmware_download)


def frozen_node(stage):
    no_majority = Failure(JOBS, "two of three nodes are down", "no majority", hits_other_team=True, fails_plain_status=True)
    check_row(stage, troubles.frozen_node, during_restart=no_majority)


def stalled_subscriber(stage):
    check_row(stage, troubles.stalled_subscriber)


def paused_rule(stage):
    check_row(stage, troubles.paused_rule, Failure((raise_alarm,), "an operator has paused the rule", "too-hot"))


def hanging_authenticator(stage):
    no_answer = Failure((authenticate,), "only the authenticator knows the password", "authenticator_unreachable")
    check_row(stage, troubles.hanging_authenticator, no_answer)


def reconnect_storm(stage):
    check_row(stage, troubles.reconnect_storm)


def long_apply(stage):
    check_row(stage, troubles.long_apply)


def running_backup(stage):
    check_row(stage, troubles.running_backup)


def full_quota(stage):
    at_quota = Failure((publish_state, patch_twin), "the folder is at its quota", "publish_over_quota")
    check_row(stage, troubles.full_quota, at_quota)

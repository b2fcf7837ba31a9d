"""Classifies every CLI command by what a mistake with it can destroy. cases/commands.py runs the rows.

Add a new command to HARMLESS only if it deletes and overwrites nothing. Otherwise give it a row.
"""

import file_mistakes
import node_mistakes

# Commands that only read, only add, or have a command that undoes them. The key is the parent command.
HARMLESS = {
    "": "audit completion demo doctor login logout ready refused status top trace usage",
    "alarm": "list mutes",
    "authenticator": "create get list test",
    "broker": "create get list logs why",
    "broker certificate": "add list",
    "broker password": "add list",
    "certificate": "list",
    "cluster": "events members promote rebalance set-lease status transfer-leader wait",
    "command": "get list",
    # A context holds only addresses, paths, and a login that `rookery login` renews.
    "context": "add delete list show use",
    "device": "create enable find get list logs messages rights why",
    "device certificate": "list",
    "device password": "add list",
    "group": "list show",
    "issuer": "create get list test",
    "message": "follow list",
    # These commands are ordinary MQTT clients, which topic permissions confine.
    "mqtt": "publish subscribe",
    "node": "log-level snapshot status undrain",
    "operation": "get",
    "output": "create get list preview resume test",
    "output dead": "list retry",
    "partition": "list verify",
    "queue": "list peek",
    "quota": "list",
    "registry": "create enable get list list-device-topic-aliases logs why",
    "registry authority": "add link list revoke",
    "registry certificate": "add list",
    "registry password": "add list",
    "registry rule": "add list",
    "registry yds-export": "add list",
    "rollout": "devices get list pause resume",
    "session": "list show",
    "space": "list routes",
    "token": "add-key create list",
    "twin": "get resend",
}

# Commands that destroy something in a folder, with their arguments. The placeholders are the values of a `Folder`.
# The rows run in this order, and together they empty the folder.
RESOURCES = {
    "session kick": "{connection}",
    "queue remove": "{session} {message}",
    "queue purge": "{session}",
    "session delete": "{session}",
    "command call": "{device} -m reset",
    "command cancel": "{device} {command}",
    "command send": "{device} -m reset",
    "rollout cancel": "update --registry-id {registry_id}",
    "rollout rollback": "update --registry-id {registry_id}",
    "rollout start": "-f {rollout_file}",
    "twin set": "{device} {{}} --replace",
    "message publish": "{broker} -t setpoint -m 0 --retain",
    "message delete": "{broker} --topic #",
    "alarm ack": "leak {device}",
    "alarm clear": "leak --all --registry-id {registry_id}",
    "alarm mute": "{device} --for 1h",
    "alarm unmute": "{device}",
    "output pause": "archive --registry-id {registry_id}",
    "output skip": "archive --registry-id {registry_id}",
    "output dead delete": "archive --registry-id {registry_id}",
    "output delete": "archive --discard --registry-id {registry_id}",
    "issuer delete": "{folder}",
    "authenticator delete": "{folder}",
    "quota set": "{folder} --outputs 1",
    "quota clear": "{folder}",
    "device add-labels": "{device} --labels site=b",
    "device remove-labels": "{device} --labels site",
    "device add-topic-aliases": "{device} --topic-aliases up=$devices/{{id}}/events",
    "device remove-topic-aliases": "{device} --topic-aliases up",
    "device update": "{device} --description changed",
    "device certificate delete": "{device} --fingerprint {device_certificate}",
    "device password delete": "{device} --password-id {device_password}",
    "device disable": "{device}",
    "device delete": "{device}",
    "broker add-labels": "{broker} --labels site=b",
    "broker remove-labels": "{broker} --labels site",
    "broker update": "{broker} --session-expiry 0 --discard",
    "broker certificate delete": "{broker} --fingerprint {broker_certificate}",
    "broker password delete": "{broker} --password-id {broker_password}",
    "broker delete": "{broker}",
    "registry add-labels": "{registry} --labels site=b",
    "registry remove-labels": "{registry} --labels site",
    "registry update": "{registry} --session-expiry 0 --discard",
    "registry unblock": "pump --registry-id {registry_id}",
    "registry authority clear-revocations": "factory --registry-id {registry_id}",
    "registry authority lock-out": "factory --registry-id {registry_id}",
    "registry authority remove": "factory --registry-id {registry_id}",
    "registry rule remove": "{registry} 1",
    "registry yds-export delete": "{registry} --ds-export-id stream",
    "registry certificate delete": "{registry} --fingerprint {registry_certificate}",
    "registry password delete": "{registry} --password-id {registry_password}",
    "apply": "-f {empty_fleet_file} --prune",
    "registry disable": "{registry}",
    "registry delete": "--id {registry_id}",
}

# The rows of RESOURCES that ask for confirmation on a terminal.
PROMPTING = {"queue remove", "queue purge", "output dead delete"} | {
    f"{parent} delete"
    for parent in ("session", "message", "output", "issuer", "authenticator", "device", "broker", "registry")
}

# The rows of RESOURCES that a protected context refuses without `--yes`. The other rows change only one thing.
FAR_REACHING = (PROMPTING - {"queue remove", "device delete"}) | {
    *("alarm clear", "rollout start", "rollout cancel", "apply", "registry disable", "registry rule remove"),
    *(f"registry authority {verb}" for verb in ("clear-revocations", "lock-out", "remove")),
    *("registry yds-export delete", "quota set", "rollout rollback"),
    *(f"{kind} {verb}" for kind in ("registry", "broker") for verb in ("update", "certificate delete", "password delete")),
}

# Commands that write or delete local files. Commands that share the code for that share a function.
FILES = {
    "export": file_mistakes.export,
    "backup create": file_mistakes.create_backup,
    "backup verify": file_mistakes.verify_backup,
    "backup restore": file_mistakes.restore_backup,
    "device certificate add": file_mistakes.generate_certificate,
    "import aws": file_mistakes.import_fleet,
    "import csv": file_mistakes.import_fleet,
    "import mosquitto": file_mistakes.import_fleet,
    "import yandex": file_mistakes.import_fleet,
}

# Commands that affect nodes or the whole cluster. The rows run in this order.
MEMBERSHIP = {
    "serve": node_mistakes.serve,
    "token revoke": node_mistakes.revoke_token,
    "partition recover": node_mistakes.recover_partitions,
    "partition acknowledge-loss": node_mistakes.acknowledge_loss,
    "cluster recover": node_mistakes.recover_cluster,
    "node drain": node_mistakes.drain,
    "node evacuate": node_mistakes.evacuate,
    "node rejoin": node_mistakes.rejoin,
    "node leave": node_mistakes.leave,
    "cluster remove": node_mistakes.remove,
}

//! What the CLI says about a rollout: its change, its progress, and why it may not do what the user expects.

use rookery_proto::rookery::devices::v1 as pb;

use crate::error::CliError;
use crate::output::{counted, note};

/// The patch as the server has read it, or the command.
pub(super) fn change_text(rollout: &pb::Rollout) -> String {
    let Some(spec) = &rollout.spec else { return String::new() };
    let (kind, subtopic, content) = match &spec.command {
        None if spec.config.as_deref() == Some("{}") => {
            ("config", &spec.part, "(previous values)".to_owned())
        }
        None => ("config", &spec.part, spec.config.clone().unwrap_or_default()),
        Some(it) if it.binary_payload.is_empty() => ("commands", &it.subtopic, it.payload.clone()),
        Some(it) => ("commands", &it.subtopic, format!("({} bytes)", it.binary_payload.len())),
    };
    format!("{kind}{}{subtopic} {content}", if subtopic.is_empty() { "" } else { "/" })
}

fn devices_reached(rollout: &pb::Rollout) -> u64 {
    let counts = rollout.counts.unwrap_or_default();
    counts.started + counts.watching + counts.succeeded + counts.failed + counts.skipped
}

fn where_errors(rollout: &pb::Rollout) -> String {
    format!("where failed for {} ({})", counted(rollout.errors, "device"), rollout.error)
}

/// Prints the warnings about a rollout that was just started, or would be.
pub(super) fn warn_about_start(rollout: &pb::Rollout) {
    let warn = |text: &str| note(&format!("warning: {text}"));
    if rollout.errors > 0 {
        warn(&format!("{}; these devices are left out", where_errors(rollout)));
    }
    if rollout.counts.unwrap_or_default().pending + devices_reached(rollout) == 0 {
        let has_shares =
            |spec: &pb::RolloutSpec| spec.waves.iter().any(|it| it.ends_with('%') && it != "100%");
        warn(match rollout.spec.as_ref().is_some_and(|spec| spec.keep_open && has_shares(spec)) {
            true => {
                "no device matches yet, so the percentages in waves mean one device, and then all; use numbers"
            }
            false => "no device matches",
        });
    }
    if rollout.devices_via_gateway > 0 {
        let has_waves = rollout.spec.as_ref().is_some_and(|spec| !spec.bulk && !spec.immediate);
        warn(&format!(
            "{} behind a gateway cannot receive this change{}",
            counted(rollout.devices_via_gateway, "device"),
            if has_waves { "; such devices stay pending and enlarge percentage waves" } else { "" }
        ));
    }
    if !rollout.waiting_for.is_empty() {
        warn(&format!("some devices must finish older rollouts first: {}", rollout.waiting_for.join(", ")));
    }
    for older in &rollout.overrides {
        warn(&format!(
            "rollout {older} gives one of these keys another value; it skips the devices that are changed here, \
             which then get none of its keys, and may fail those that it has already started"
        ));
    }
    warn_about_overtaken(rollout.overtakes.iter().filter(|it| !rollout.waiting_for.contains(it)));
}

/// Prints the warnings about a rollback that was just started, or would be.
pub(super) fn warn_about_rollback(rollback: &pb::Rollout) {
    for name in &rollback.uncovered {
        note(&format!(
            "warning: the linked rollout {name} is not part of this rollback, so it is neither canceled nor undone"
        ));
    }
}

/// Names the rollouts whose older command can follow a command that was just sent.
pub(super) fn warn_about_overtaken<'a>(rollouts: impl Iterator<Item = &'a String>) {
    for older in rollouts {
        note(&format!(
            "warning: rollout {older} is unfinished on the same subtopic, so its older command can arrive after this \
             one; cancel the rollout to prevent that"
        ));
    }
}

/// Describes the devices that lack a part of the patch, or that a rollback has left with a part of the bad one.
fn partial_overrides(rollout: &pb::Rollout) -> Option<String> {
    let partial = rollout.overridden_by.iter().filter(|it| it.partly > 0);
    let devices: u64 = partial.clone().map(|it| it.partly).sum();
    let names: Vec<_> =
        partial.map(|it| if it.name.is_empty() { "other changes" } else { &it.name }).collect();
    let outcome =
        if rollout.family.is_empty() { "did not get its patch" } else { "kept some of the bad values" };
    (devices > 0).then(|| {
        format!(
            "{} {outcome}, because {} changed some of the same keys: {} --status skipped",
            counted(devices, "device"),
            names.join(", "),
            command_line(rollout, "devices")
        )
    })
}

/// Fails if a bulk change has stopped before it reached its devices, and warns about devices that it has not reached.
pub(super) fn check_bulk_change(rollout: &pb::Rollout) -> Result<(), CliError> {
    let pb::RolloutCounts { pending, failed, .. } = rollout.counts.unwrap_or_default();
    let Some(spec) = &rollout.spec else { return Ok(()) };
    if !spec.bulk {
        if spec.command.is_some() {
            note(
                "warning: until all nodes are upgraded, each device gets this command only when it connects",
            );
        }
        return Ok(());
    }
    if rollout.applying || rollout.state != "done" && rollout.state != "running" && pending > 0 {
        let end = unsuccessful_end(rollout).unwrap_or_default();
        return Err(CliError::NotDone(format!(
            "the change has not reached {}: {end}",
            counted(pending, "device")
        )));
    }
    if pending > 0 {
        note(&format!(
            "warning: the command quota has no room for {}; each gets the command when it connects",
            counted(pending, "device")
        ));
    }
    if failed > 0 {
        note(&format!("warning: {}", failures(rollout)));
    }
    Ok(())
}

fn command_line(rollout: &pb::Rollout, verb: &str) -> String {
    format!("rookery rollout {verb} {} --registry-id {}", rollout.name, rollout.registry_id)
}

fn failures(rollout: &pb::Rollout) -> String {
    let failed = counted(rollout.counts.unwrap_or_default().failed, "device");
    format!("{failed} failed: {} --status failed", command_line(rollout, "devices"))
}

/// The command that ends a rollout's pause.
fn resume_line(rollout: &pb::Rollout) -> String {
    let command = command_line(rollout, "resume");
    match rollout.reason.as_str() {
        "approval" => format!("{command} --wave {}", rollout.wave + 1),
        "restored" => format!("{command} --restored"),
        _ => command,
    }
}

/// Why resuming without `--wave` fails, if the rollout waits for approval.
pub(super) fn missing_approval(rollout: &pb::Rollout) -> Option<String> {
    let (name, wave) = (&rollout.name, rollout.wave + 1);
    (rollout.reason == "approval").then(|| {
        format!(
            "rollout {name} waits for the approval of wave {wave}; to approve it: {}",
            resume_line(rollout)
        )
    })
}

pub(super) fn wave_text(rollout: &pb::Rollout) -> String {
    format!("{} of {}", rollout.wave, rollout.waves.len())
}

pub(super) fn progress(rollout: &pb::Rollout) -> String {
    let pb::RolloutCounts { pending, started, watching, succeeded, failed, skipped } =
        rollout.counts.unwrap_or_default();
    let older = match rollout.waiting_for.join(", ") {
        names if names.is_empty() => names,
        names => format!("; waiting for {names}"),
    };
    format!(
        "wave {}: {pending} pending, {started} started, {watching} watching, {succeeded} succeeded, {failed} failed, \
         {skipped} skipped{older}",
        wave_text(rollout)
    )
}

/// Why `--wait` fails, and what to do next.
pub(super) fn unsuccessful_end(rollout: &pb::Rollout) -> Option<String> {
    let (name, failed) = (&rollout.name, rollout.counts.unwrap_or_default().failed);
    let (command, failures) = (|verb| command_line(rollout, verb), failures(rollout));
    Some(match (rollout.state.as_str(), rollout.reason.as_str()) {
        ("done", _) if failed == 0 && rollout.errors == 0 => {
            format!("rollout {name} is done, but {}", partial_overrides(rollout)?)
        }
        ("done", _) if failed == 0 => format!("rollout {name} is done, but {}", where_errors(rollout)),
        ("done", _) => format!("rollout {name} is done, but {failures}"),
        ("running", _) => format!("rollout {name} is still running: {}", command("get")),
        ("paused", "failures") => format!("rollout {name} is paused because {failures}"),
        ("paused", reason) => {
            format!("rollout {name} is paused ({reason}); to continue: {}", resume_line(rollout))
        }
        (state, _) => format!("rollout {name} finished with state {state}"),
    })
}

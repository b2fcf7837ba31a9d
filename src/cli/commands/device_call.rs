//! `rookery command call`: calls a device, and says by its exit code whether the device may have acted.

use std::io::{self, IsTerminal as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::device_command::{COMMANDS, payload_of};
use crate::arguments::Format;
use crate::arguments::device_command::CallToMake;
use crate::error::{CallFailure, CliError};
use crate::output::{write, write_bytes};
use crate::resource::typed;

impl CommandContext {
    pub(super) async fn call_device(&mut self, arguments: &CallToMake) -> Result<(), CliError> {
        let payload = payload_of(arguments.message.as_deref(), arguments.file.as_deref())?;
        let request = json!({
            "device_id": self.device_id(&arguments.device).await?,
            "payload": STANDARD.encode(payload),
            "subtopic": arguments.subtopic.as_deref().unwrap_or_default(),
            "timeout_s": arguments.timeout,
            "no_reply": arguments.no_reply,
        });
        let answer = self.client.call(COMMANDS, "Call", request).await;
        let answer = answer.map_err(|error| classified(error, self.client.may_have_applied()))?;
        // The device has the call, so no error below may exit with the code for "nothing was sent".
        let failed = |message: String| CliError::Call(CallFailure::Failed, message);
        let call: pb::Command = typed(&answer).map_err(|error| failed(error.to_string()))?;
        let printed = match self.format {
            Format::Text => print_reply(&call.reply),
            _ => self.print_command(&answer),
        };
        printed.map_err(|error| failed(error.to_string()))?;
        problem_of(&call).map_or(Ok(()), |message| Err(failed(message)))
    }
}

/// Once an attempt may have been accepted, only the call's own outcome can tell that it was not sent.
fn classified(error: CliError, may_have_applied: bool) -> CliError {
    match error {
        CliError::Refused { reason, message, .. } if reason == "NOT_SENT" => {
            CliError::Call(CallFailure::NotSent, message)
        }
        CliError::Refused { reason, message, .. } if reason == "NO_REPLY" => {
            CliError::Call(CallFailure::Unknown, message)
        }
        error if may_have_applied => {
            CliError::Call(CallFailure::Unknown, format!("{error}; the device may have executed the call"))
        }
        error => error,
    }
}

/// A pipe or file gets the exact bytes. A terminal gets no control characters.
fn print_reply(reply: &[u8]) -> Result<(), CliError> {
    if reply.is_empty() || !io::stdout().is_terminal() {
        return write_bytes(reply).map(drop);
    }
    let text = String::from_utf8_lossy(reply);
    write(&format!("{}\n", text.trim_suffix('\n')))
}

fn problem_of(call: &pb::Command) -> Option<String> {
    let pb::Command { id, failure_reason, reply_bytes, .. } = call;
    let cut = (call.reply.len() < *reply_bytes as usize)
        .then(|| format!("only {} of the reply's {reply_bytes} bytes were kept", call.reply.len()));
    let failure = (call.status == "failed").then(|| match failure_reason.as_str() {
        "" => "the device replied with a failure".to_owned(),
        reason => reason.to_owned(),
    });
    let problems: Vec<_> = failure.into_iter().chain(cut).collect();
    (!problems.is_empty()).then(|| format!("call {id}: {}", problems.join("; ")))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn only_the_outcome_settles_an_attempt_that_may_have_been_accepted() {
        let exit_code = |code, reason: &str, may_have_applied| {
            let error =
                CliError::Refused { code, message: String::new(), fields: Vec::new(), reason: reason.into() };
            classified(error, may_have_applied).exit_code()
        };
        assert_eq!(exit_code(Code::NotFound, "", false), 1);
        assert_eq!(exit_code(Code::NotFound, "", true), 5);
        assert_eq!(exit_code(Code::ResourceExhausted, "", true), 5);
        assert_eq!(exit_code(Code::FailedPrecondition, "NOT_SENT", true), 4);
        assert_eq!(exit_code(Code::DeadlineExceeded, "NO_REPLY", false), 5);
    }
}

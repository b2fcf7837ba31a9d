//! Shell completion. clap generates a static script, and a wrapper asks this program for the names of contexts,
//! registries, devices and brokers by running `rookery completion SHELL -- WORDS`.
//!
//! `rookery` may be a function that starts a container. So the wrapper asks only where a name can follow, and keeps the
//! terminal's input from it.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use clap_complete::Shell;
use rookery_engine::domain::id::is_value_character;
use serde_json::json;

use crate::arguments::ClientArguments;
use crate::client::Client;
use crate::contexts::selection::{self, SettingSources};
use crate::contexts::store::ContextStore;
use crate::error::CliError;
use crate::output::value::{Spelling, Value};
use crate::resource::{BROKER, Pages, REGISTRY, ResourceKind, id_in};
use crate::{Cli, output, without_client_flags};

/// How long a key press may wait for names.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of names that are fetched.
const NAMES_MAX: u32 = 1000;

/// Stands for the word at the cursor, so that clap reveals which argument the word belongs to.
const CURSOR: &str = "rookery-completion-cursor";

/// Stands for [`name_pattern`] in the wrappers.
const PATTERN: &str = "NAME_PATTERN";

/// Splits the line itself, because bash also splits words at `:` and `=`.
const BASH: &str = r#"
_rookery_with_names() {
    local line="${COMP_LINE:0:COMP_POINT}" words names="" name pattern='NAME_PATTERN'
    read -ra words <<< "$line"
    [[ "$line" == *[[:space:]] ]] && words+=("")
    if [[ "${words[*]}" =~ $pattern ]]; then
        names="$("${words[0]}" completion bash -- "${words[@]:1}" </dev/null 2>/dev/null)"
    fi
    if [[ -z "$names" ]]; then
        _rookery "$@"
        return
    fi
    local typed="${words[${#words[@]}-1]#--*=}"
    COMPREPLY=()
    while read -r name; do
        COMPREPLY+=("${name#"${typed%"$2"}"}")
    done <<< "$names"
}
complete -F _rookery_with_names -o bashdefault -o default rookery
"#;

const ZSH: &str = r#"
_rookery_with_names() {
    local -a names
    local pattern='NAME_PATTERN' MATCH MBEGIN MEND match mbegin mend
    if [[ "${(j: :)words[1,CURRENT]}" =~ $pattern ]]; then
        names=(${(f)"$(${words[1]} completion zsh -- "${(@Q)words[2,CURRENT]}" </dev/null 2>/dev/null)"})
    fi
    if (( $#names )); then
        compset -P '--*='
        compadd -a names
    else
        _rookery "$@"
    fi
}
compdef _rookery_with_names rookery
"#;

const FISH: &str = r#"
function __fish_rookery_names
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    string match -qr -- 'NAME_PATTERN' "$words $current"; or return
    set -e words[1]
    rookery completion fish -- $words "$current" </dev/null 2>/dev/null
end
complete -c rookery -a '(__fish_rookery_names)'
for flag in context registry registry-name device device-name broker broker-name
    complete -c rookery -n "string match -qr -- '--$flag(=| )' (commandline -cp)" -l $flag -x -a '(__fish_rookery_names)'
end
"#;

/// Generates a shell completion script.
pub(crate) fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    // Do not use `command()`: it hides the common flags on subcommands, and they must still be completed.
    clap_complete::generate(shell, &mut without_client_flags(Cli::command()), "rookery", &mut script);
    let wrapper = match shell {
        Shell::Bash => BASH,
        Shell::Zsh => ZSH,
        Shell::Fish => FISH,
        _ => "",
    };
    String::from_utf8_lossy(&script).into_owned() + &wrapper.replace(PATTERN, &name_pattern())
}

/// A regular expression that matches a command line, with single spaces, wherever it may end in a name.
fn name_pattern() -> String {
    let (mut flags, mut commands) = (BTreeSet::new(), Vec::new());
    collect_name_positions(&Cli::command(), &[], " ", &mut flags, &mut commands);
    let (flags, commands) = (Vec::from_iter(flags).join("|"), commands.join("|"));
    format!(" ({flags})[= ][^ ]*$|({commands})([^ -][^ ]*)?$")
}

/// Adds the flags of `command` and its subcommands that take a name, and a pattern for each command whose positional
/// argument does. `prefix` matches the words of `path`.
fn collect_name_positions(
    command: &Command,
    path: &[&str],
    prefix: &str,
    flags: &mut BTreeSet<String>,
    commands: &mut Vec<String>,
) {
    let takes_name = |argument: &&Arg| name_kind(argument.get_id().as_str(), path).is_some();
    for argument in command.get_arguments().filter(takes_name) {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        flags.extend(argument.get_long().into_iter().chain(aliases).map(|long| format!("--{long}")));
        flags.extend(argument.get_short().map(|short| format!("-{short}")));
    }
    if command.get_positionals().any(|argument| takes_name(&argument)) {
        commands.push(prefix.to_owned());
    }
    for inner in command.get_subcommands() {
        let names: Vec<_> = [inner.get_name()].into_iter().chain(inner.get_all_aliases()).collect();
        let prefix = format!("{prefix}({}) (.* )?", names.join("|"));
        collect_name_positions(inner, &[path, &[inner.get_name()]].concat(), &prefix, flags, commands);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameKind {
    Context,
    Registry,
    Device,
    Broker,
}

/// Prints the names that complete the last of `words`, one per line. Prints nothing after a failure.
pub(crate) async fn print_names(words: &[String]) -> Result<(), CliError> {
    // An async timeout would not end a blocked DNS lookup, or the reading of a token from a named pipe.
    std::thread::spawn(|| {
        std::thread::sleep(TIMEOUT);
        std::process::exit(0);
    });
    let Some((kind, prefix, matches)) = expected(words) else { return Ok(()) };
    let Ok((mut names, has_more)) = names(kind, prefix, &matches).await else { return Ok(()) };
    // The shell inserts a name unquoted.
    names.retain(|name| name.starts_with(prefix) && !name.is_empty() && name.chars().all(is_value_character));
    // Otherwise the shell would insert a common prefix that the omitted names may lack.
    names.extend(has_more.then(|| prefix.to_owned()));
    names.sort_unstable();
    names.dedup();
    output::write(&names.into_iter().map(|name| name + "\n").collect::<String>())
}

/// The kind of name at the cursor, its typed part, and the rest of the command line.
fn expected(words: &[String]) -> Option<(NameKind, &str, ArgMatches)> {
    let (last, earlier) = words.split_last()?;
    let (flag, prefix) = match last.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") => (Some(flag), value),
        _ if last.starts_with('-') => return None,
        _ => (None, last.as_str()),
    };
    let line = ["rookery"].into_iter().chain(earlier.iter().map(String::as_str)).chain(flag).chain([CURSOR]);
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(line).ok()?;
    let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let (path, levels): (Vec<_>, Vec<_>) = levels.unzip();
    let innermost = levels.last().copied().unwrap_or(&matches);
    let has_cursor =
        |id: &str| innermost.try_get_raw(id).ok().flatten().is_some_and(|mut it| it.any(|it| it == CURSOR));
    let id = innermost.ids().map(clap::Id::as_str).find(|id| has_cursor(id))?;
    Some((name_kind(id, &path)?, prefix, matches))
}

/// The kind of name that the argument `id` of the command at `path` takes.
fn name_kind(id: &str, path: &[&str]) -> Option<NameKind> {
    Some(match (id, path) {
        ("context", _) | ("name", ["context", "use" | "show" | "delete"]) => NameKind::Context,
        ("registry" | "registry_name", _) => NameKind::Registry,
        ("device" | "device_name", _) => NameKind::Device,
        ("broker" | "broker_name", _) => NameKind::Broker,
        ("name_or_id" | "names_or_ids" | "name", [noun, verb]) if *verb != "create" => match *noun {
            "registry" if *verb != "unblock" => NameKind::Registry,
            "device" => NameKind::Device,
            "broker" => NameKind::Broker,
            _ => return None,
        },
        _ => return None,
    })
}

/// Names in the selected folder, and whether there are more.
async fn names(kind: NameKind, prefix: &str, matches: &ArgMatches) -> Result<(Vec<String>, bool), CliError> {
    if kind == NameKind::Context {
        return Ok((ContextStore::open()?.names()?, false));
    }
    let arguments = ClientArguments::from_arg_matches(matches);
    let mut arguments = arguments.map_err(|error| CliError::NotDone(error.to_string()))?;
    selection::apply(&mut arguments, &SettingSources::of(matches, None), None)?;
    let client = &mut Client::new(&ClientArguments { retry: 1, stale: true, ..arguments })?;
    let owner: &ResourceKind = if kind == NameKind::Broker { &BROKER } else { &REGISTRY };
    let request = json!({ "folder_id": client.folder_id().await? });
    let pages = Pages::new(owner, "List", owner.list_field, request);
    let (mut found, mut has_more) = pages.take(client, NAMES_MAX, NAMES_MAX).await?;
    if kind == NameKind::Device {
        let prefix_text = json!(prefix);
        let condition = format!("device.name.startsWith({prefix_text}) || device.name == \"\"");
        for registry in std::mem::take(&mut found) {
            let request = json!({ "registry_id": id_in(&registry)?, "search": prefix, "where": condition, "skip_total": true });
            let pages =
                Pages::of_service("rookery.fleet.v1.StatusService", "ListDevices", "devices", request);
            let (devices, is_truncated) =
                pages.take(client, NAMES_MAX - found.len() as u32, NAMES_MAX).await?;
            found.extend(devices);
            has_more |= is_truncated;
        }
    }
    let names = found.iter().map(|resource| {
        let resource = Value::from_message(resource, Spelling::Snake)?;
        Ok(Some(resource.text("name")).filter(|it| !it.is_empty()).unwrap_or(resource.text("id")).to_owned())
    });
    Ok((names.collect::<Result<_, CliError>>()?, has_more))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_of_a_word_decides_which_names_complete_it() {
        for (line, wanted) in [
            ("--context pr", Some((NameKind::Context, "pr"))),
            ("device list --context=pr", Some((NameKind::Context, "pr"))),
            ("context use ", Some((NameKind::Context, ""))),
            ("context add ", None),
            ("devices delete pump-1 pu", Some((NameKind::Device, "pu"))),
            ("device create pu", None),
            ("device create pump --registry pl", Some((NameKind::Registry, "pl"))),
            ("device password list pu", Some((NameKind::Device, "pu"))),
            ("--endpoint h:1 registry disable ", Some((NameKind::Registry, ""))),
            ("twin get pu", Some((NameKind::Device, "pu"))),
            ("broker get b", Some((NameKind::Broker, "b"))),
            ("device get --", None),
            ("device de", None),
            ("", None),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(expected(&words).map(|(kind, prefix, _)| (kind, prefix)), wanted, "{line}");
        }
    }
}

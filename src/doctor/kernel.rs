//! Finds the kernel settings that allow fewer connections than the node does. They never count as a problem, because
//! only the operator knows how many clients will connect.

use std::fs;

use super::{CheckResult, CheckStatus, DESCRIPTORS_WANTED, finding};

/// A setting, and how many connections it allows.
struct KernelLimit {
    name: &'static str,
    /// Which of the setting's numbers is the limit.
    field: usize,
    /// The setting whose first number is the current usage.
    usage: Option<&'static str>,
    consequence: &'static str,
}

const LIMITS: [KernelLimit; 4] = [
    KernelLimit {
        name: "net.netfilter.nf_conntrack_max",
        field: 0,
        usage: Some("net.netfilter.nf_conntrack_count"),
        consequence: "with NAT or a stateful firewall, further connections are dropped",
    },
    // Counts pages, and an unread packet takes one.
    KernelLimit {
        name: "net.ipv4.tcp_mem",
        field: 1,
        usage: None,
        consequence: "a broadcast to more clients puts TCP under memory pressure",
    },
    KernelLimit {
        name: "fs.file-max",
        field: 0,
        usage: Some("fs.file-nr"),
        consequence: "no further file or socket can be opened",
    },
    KernelLimit {
        name: "fs.epoll.max_user_watches",
        field: 0,
        usage: None,
        consequence: "further connections are closed",
    },
];

/// `connections_max` is the node's own limit.
pub(super) fn check(connections_max: u64) -> CheckResult {
    check_with(connections_max, |name| {
        fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok()
    })
}

fn check_with(connections_max: u64, read: impl Fn(&str) -> Option<String>) -> CheckResult {
    let number = |name, field| read(name)?.split_whitespace().nth(field)?.parse::<u64>().ok();
    let mut limits: Vec<_> = LIMITS.iter().filter_map(|it| Some((number(it.name, it.field)?, it))).collect();
    limits.sort_by_key(|(allowed, _)| *allowed);
    let (mut verdict, mut texts) = (CheckStatus::Good, Vec::new());
    for (allowed, KernelLimit { name, usage, consequence, .. }) in limits {
        let nearly_all = usage.and_then(|usage| number(usage, 0)).filter(|used| *used >= allowed / 5 * 4);
        if nearly_all.is_some() || allowed < connections_max.min(DESCRIPTORS_WANTED) {
            verdict = CheckStatus::Warning;
        } else if allowed >= connections_max {
            continue;
        }
        let used = nearly_all.map(|used| format!(", of which {used} are in use")).unwrap_or_default();
        texts.push(format!("{name} allows {allowed} connections{used} ({consequence})"));
    }
    if texts.is_empty() {
        texts.push("no readable setting is below limits.connections_max".to_owned());
    }
    finding("kernel", verdict, texts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_machine(connections_max: u64, tracked_max: u64, tracked: u64) -> (CheckStatus, String) {
        let result = check_with(connections_max, |name| match name {
            "net.netfilter.nf_conntrack_max" => Some(format!("{tracked_max}\n")),
            "net.netfilter.nf_conntrack_count" => Some(format!("{tracked}\n")),
            "net.ipv4.tcp_mem" => Some("94000\t125000\t188000\n".to_owned()),
            "fs.file-max" => Some("9223372036854775807\n".to_owned()),
            _ => None,
        });
        (result.verdict, result.text)
    }

    #[test]
    fn settings_below_the_nodes_limit_are_named_and_only_tight_ones_warn() {
        let (verdict, text) = on_machine(1_000_000, 262_144, 10);
        assert_eq!(verdict, CheckStatus::Good);
        assert!(text.starts_with("net.ipv4.tcp_mem allows 125000"), "{text}");
        assert!(text.contains("nf_conntrack_max allows 262144") && !text.contains("file-max"), "{text}");
        assert!(on_machine(100_000, 262_144, 10).1.starts_with("no readable setting"));
        assert_eq!(on_machine(1_000_000, 8192, 10).0, CheckStatus::Warning);
        assert_eq!(on_machine(1000, 8192, 10).0, CheckStatus::Good);
        let (verdict, text) = on_machine(100_000, 262_144, 250_000);
        assert!(verdict == CheckStatus::Warning && text.contains("250000 are in use"), "{text}");
    }
}

//! Output metrics. Each node reports its own deliveries, and the backlog in the partitions that it leads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::observe::metrics::{Family, FamilySource, SampleValue};
use rookery_engine::store::queues::{QueueBacklog, QueueMetrics};
use rookery_outputs::Outputs;
use rookery_outputs::alarm_problems::AlarmProblemKind;

use crate::app::parts::ListenerParts;

/// Every node exports the series of every output, so series do not disappear as partitions move.
pub fn source(parts: &ListenerParts<'_>) -> FamilySource {
    let (catalog, queues, outputs) = (parts.store.catalog(), parts.store.queues(), Arc::clone(parts.outputs));
    Arc::new(move || {
        let all: Vec<_> = catalog.read(|it| it.outputs().cloned().collect());
        let backlogs = queues.metrics().outputs.lock().clone();
        let of_queue = |id| backlogs.get(&id).copied().unwrap_or_default();
        let gauge = |name, help, read: fn(QueueBacklog, QueueBacklog) -> u64| {
            let values = all.iter().map(|output| {
                let value = read(of_queue(output.id), of_queue(output.dead_letters()));
                (vec![("output", output.id.to_string())], SampleValue::Gauge(value))
            });
            Family { name, help, values: values.collect() }
        };
        let paused = all
            .iter()
            .map(|it| (vec![("output", it.id.to_string())], SampleValue::Gauge(it.is_paused.into())));
        let fills = all.iter().map(|it| {
            (vec![("output", it.id.to_string())], SampleValue::Gauge((outputs.fill(it.id) * 100.0) as u64))
        });
        vec![
            messages(&outputs, queues.metrics()),
            ignored_rows(&outputs),
            unroutable_records(&outputs),
            catalog.read(active_alarms),
            alarm_rule_problems(&outputs, &catalog.view()),
            Family {
                name: "rookery_output_paused",
                help: "1 while an `output` is paused",
                values: paused.collect(),
            },
            Family {
                name: "rookery_output_fill_percent",
                help: "How much of its disk space the backlog of an `output` takes; at 100, its messages are rejected",
                values: fills.collect(),
            },
            gauge(
                "rookery_output_waiting_messages",
                "Messages of an `output` in the partitions that this node leads",
                |waiting, _| waiting.messages,
            ),
            gauge(
                "rookery_output_oldest_age_seconds",
                "Age of the oldest message of an `output` in the partitions that this node leads",
                |waiting, _| waiting.oldest_seconds,
            ),
            gauge(
                "rookery_output_dead_letters",
                "Dead letters of an `output` in the partitions that this node leads",
                |_, dead| dead.messages,
            ),
        ]
    })
}

fn messages(outputs: &Outputs, metrics: &QueueMetrics) -> Family {
    let dropped = |id: QueueId| metrics.dropped_of_outputs.lock().get(&id).copied().unwrap_or_default();
    let values = outputs.health().into_iter().flat_map(|(id, it)| {
        let counted = [
            ("sent", &it.sent),
            ("skipped", &it.skipped),
            ("dead", &it.dead),
            ("received", &it.received),
            ("ignored", &it.ignored),
            ("discarded", &it.discarded),
        ];
        let counted = counted.map(|(result, count)| (result, count.load(Ordering::Relaxed)));
        counted.into_iter().chain([("dropped", dropped(id))]).map(move |(result, count)| {
            (vec![("output", id.to_string()), ("result", result.to_owned())], SampleValue::Counter(count))
        })
    });
    Family {
        name: "rookery_output_messages",
        help: "Messages of an `output` by `result`",
        values: values.collect(),
    }
}

fn active_alarms(catalog: &Catalog) -> Family {
    let values = catalog.outputs().filter(|it| it.alarm.is_some()).map(|rule| {
        (vec![("output", rule.id.to_string())], SampleValue::Gauge(catalog.active_alarms(rule) as u64))
    });
    Family {
        name: "rookery_output_active_alarms",
        help: "Raised or acknowledged alarms of an `output`; every node reports the cluster's total",
        values: values.collect(),
    }
}

fn alarm_rule_problems(outputs: &Outputs, catalog: &Catalog) -> Family {
    let values = catalog.outputs().filter(|it| it.alarm.is_some()).flat_map(|rule| {
        let problems = outputs.alarm_problems(catalog, rule);
        AlarmProblemKind::ALL.map(|kind| {
            let labels = vec![("output", rule.id.to_string()), ("kind", kind.as_str().to_owned())];
            (labels, SampleValue::Gauge(problems.iter().any(|it| it.kind == kind).into()))
        })
    });
    Family {
        name: "rookery_alarm_rule_problems",
        help: "1 while the alarm rule `output` may miss alarms for a reason of this `kind`",
        values: values.collect(),
    }
}

fn ignored_rows(outputs: &Outputs) -> Family {
    let values = outputs.health().into_iter().map(|(id, health)| {
        (vec![("output", id.to_string())], SampleValue::Counter(health.ignored_rows.load(Ordering::Relaxed)))
    });
    Family {
        name: "rookery_output_ignored_rows",
        help: "Ignored records of an `output`: duplicate rows, or not for a gateway's own children",
        values: values.collect(),
    }
}

fn unroutable_records(outputs: &Outputs) -> Family {
    let values = outputs.health().into_iter().map(|(id, health)| {
        (vec![("output", id.to_string())], SampleValue::Counter(health.unroutable.load(Ordering::Relaxed)))
    });
    Family {
        name: "rookery_output_unroutable_records",
        help: "Records of an `output` for which `republish.topic` read a missing key",
        values: values.collect(),
    }
}

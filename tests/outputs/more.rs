//! Outputs with the targets whose servers are large: InfluxDB, ClickHouse and Kafka. And the faults that need root.

mod python;

use python::{cases, every_target};

every_target!(influx);
every_target!(clickhouse);
every_target!(kafka);

cases!(particulars in particulars { influx_points(influx), kafka_loses_a_leader });
cases!(faults in faults { all_targets_at_once, full_disk });
cases!(recipes in recipes { rows_in_clickhouse(clickhouse) });

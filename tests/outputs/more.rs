//! Outputs with the targets whose servers are large: InfluxDB, ClickHouse and Kafka.

mod python;

use python::{cases, every_target};

every_target!(influx);
every_target!(clickhouse);
every_target!(kafka);

cases!(particulars in particulars { influx_points(influx), kafka_loses_a_leader });
cases!(recipes in recipes { rows_in_clickhouse(clickhouse) });

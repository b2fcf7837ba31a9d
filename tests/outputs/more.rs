//! Outputs with the targets whose servers are large: InfluxDB, ClickHouse and Kafka. Also the cases that take long,
//! and the faults that need root.

mod python;

use python::{cases, every_target};

every_target!(influx);
every_target!(clickhouse);
every_target!(kafka);

cases!(web_conformance in conformance { all_conditions(web) });
cases!(postgres_conformance in conformance { all_conditions(postgres) });
cases!(mosquitto_conformance in conformance { all_conditions(mosquitto) });
cases!(influx_conformance in conformance { all_conditions(influx) });
cases!(kafka_conformance in conformance { all_conditions(kafka) });

cases!(particulars in particulars {
    influx_points(influx),
    influx_integers(influx),
    kafka_keys_and_compression,
    kafka_loses_a_leader,
});

cases!(refusals in refusals {
    doubt_blocks_one_publisher,
    lone_publisher,
    outage_with_unclear_answers,
    forbidden_topic(mosquitto),
});

cases!(alarm_faults in alarm_faults {
    all_nodes_are_killed,
    closed_before_the_leader_is_killed,
    a_storm_while_leaders_die,
});

cases!(kafka_reference in kafka_reference { rolling_restart_and_replaced_broker });
cases!(containment in containment { outputs_take_turns });
cases!(upgrade in upgrade { from_previous_release(postgres) });
cases!(faults in faults { all_targets_at_once, full_disk });
cases!(borrowing in borrowing { beside_999_idle_outputs });
cases!(recipes in recipes { rows_in_clickhouse(clickhouse) });
cases!(bridge_replies in bridge_replies { node_red(mosquitto), ring_with_previous_release });
cases!(bridge_filters in bridge_filters { backlog_in_rookery, remote_that_rejects_unsubscribe(mosquitto) });
cases!(children in children { what_operators_see, records_share_commits });
cases!(merging in merging { two_gateways_while_leaders_die, merged_states_share_commits });
cases!(republish in republish { settings_and_warnings, addressee, in_a_broker_namespace, exported_by_the_previous_cli });
cases!(gateway_recipes in gateway_recipes { real_zigbee2mqtt, real_zigbee2mqtt_configs });
cases!(alarms in alarms_in_operation {
    clock_steps_and_downtime,
    restore,
    limits,
    children_and_stored_states,
});
cases!(alarm_readings in alarm_readings {
    backlog_outlasts_a_crash,
    rules_of_the_previous_release,
    storm_on_a_small_node,
});
cases!(alarms_console in alarms_console { on_a_desktop, on_a_phone_in_russian, hundreds_of_alarms });
cases!(alarm_handling in alarm_handling { while_the_old_format_is_held });
cases!(alarm_watch in alarm_watch { with_a_slow_client, while_nodes_fail });
cases!(alertmanager in alertmanager { outages, recipes });
cases!(tutorials in tutorials { api_clients });
cases!(editor in editor { child_target, republish_target });

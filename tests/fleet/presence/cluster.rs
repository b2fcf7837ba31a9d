//! Every node reports presence events from all other nodes.

use rookery_harness::client::Client;
use rookery_harness::cluster::network::Way;
use rookery_harness::cluster::{Cluster, Options};
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;
use rookery_proto::rookery::fleet::v1::device_status::Reason;

use super::{Pump, timeless};
use crate::binary;

#[test]
fn a_refusal_and_a_loss_on_another_node_are_found_out() {
    let cluster = Cluster::start(binary(), Options::three(Way::of_choice()));
    run(async {
        let pump = Pump::new(cluster.api(0)).await;
        cluster.wait_until_applied(&pump.api).await;
        let wrong = Connect::new("pump").login(pump.device.id(), "Wr0ngPassword");
        assert_eq!(Client::tcp(cluster.node(1).address("mqtt")).await.connect(&wrong).await, 4);
        assert!(pump.said(Reason::Refused).await.ends_with("wrong password."));
        let status = pump.status("").await;
        assert_eq!((status.evidence[0].node.as_str(), status.silent_nodes.len()), ("n2", 0));

        let client = Client::connected_tcp(&cluster.node(2), &pump.login()).await;
        assert_eq!(pump.said(Reason::Online).await, "The device has been online since TIME.");
        pump.until_known().await;
        cluster.kill(2);
        let status = pump.until("the loss", |status| status.reason() == Reason::Disconnected).await;
        let sentence =
            "The device was last seen at TIME; the reason may be logged on n3, which is not responding.";
        assert_eq!(timeless(&status.sentence), sentence);
        assert_eq!(status.silent_nodes, ["n3"]);
        drop(client);

        cluster.restart(2);
        let status = pump.until("the log of the lost node", |status| status.silent_nodes.is_empty()).await;
        let sentence =
            "Node n3 failed while the device was connected to it. The device was last seen at TIME.";
        assert_eq!(timeless(&status.sentence), sentence);
    });
}

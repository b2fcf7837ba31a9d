//! `rookery cluster rebalance`: clients move from nodes that have more than their share.

use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::{CLUSTER, CommandContext, NODE};
use crate::error::CliError;
use crate::output::counted;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::resource::typed;

const COLUMNS: &[Column] = &[
    NAME,
    Column::new("SESSIONS", "sessions"),
    Column::new("SHARE", "share"),
    Column::new("TO MOVE", "to_move"),
];

impl CommandContext {
    /// Ends the sessions that nodes have above their share, unless this is a dry run.
    pub(super) async fn rebalance(
        &mut self,
        rate: u32,
        tolerance: u32,
        dry_run: bool,
    ) -> Result<(), CliError> {
        let answer =
            self.client.call(CLUSTER, "GetRebalancePlan", json!({ "tolerance_percent": tolerance })).await?;
        let mut plan = typed::<pb::RebalancePlan>(&answer)?.nodes;
        let moved = plan.iter().map(|node| node.to_move).sum();
        if !dry_run && moved > 0 {
            self.approve(&format!("disconnect {}", counted(moved, "client"))).await?;
        }
        for node in plan.iter_mut().filter(|node| !dry_run && node.to_move > 0) {
            let request = json!({ "node": node.name, "sessions": node.to_move, "sessions_per_second": rate });
            let answer = self.client.call(NODE, "Shed", request).await?;
            node.to_move = typed::<pb::ShedNodeResponse>(&answer)?.sessions;
        }
        self.print_rows(COLUMNS, plan.into_iter().map(row).collect())
    }
}

fn row(node: pb::NodeShare) -> Value {
    let number = |number: u64| Value::Number(number.into());
    Value::Object(vec![
        ("name".to_owned(), Value::Text(node.name)),
        ("sessions".to_owned(), number(node.sessions)),
        ("share".to_owned(), number(node.share)),
        ("to_move".to_owned(), number(node.to_move)),
    ])
}

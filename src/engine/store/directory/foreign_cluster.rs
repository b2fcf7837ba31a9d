//! Warns when a node's join addresses belong to a different cluster than its data directory does.

use std::path::Path;
use std::sync::Arc;

use rookery_cluster::{ClusterStartError, ForeignClusters};
use tokio::sync::watch;

use crate::store::STORAGE_DIRECTORY;
use crate::store::open::Store;

/// The number of digits of a cluster ID to show.
const ID_DIGITS: usize = 8;

impl Store {
    /// Watches the join addresses that belong to another cluster.
    pub fn foreign_clusters(&self) -> watch::Receiver<Arc<ForeignClusters>> {
        self.node.foreign_clusters()
    }

    /// Describes the problem and its fix, if any join address belongs to another cluster.
    pub fn foreign_cluster_warning(&self, data_dir: &Path) -> Option<String> {
        let foreign_clusters = Arc::clone(&self.foreign_clusters().borrow());
        explain(data_dir, &self.status().borrow().cluster_id, &foreign_clusters)
    }
}

/// Like [`Store::foreign_cluster_warning`], for a directory whose node need not be running. Contacts the `join` nodes.
///
/// # Errors
/// When the directory cannot be read.
pub async fn examine(data_dir: &Path, join: &[String]) -> Result<Option<String>, ClusterStartError> {
    let found = rookery_cluster::foreign_clusters_of(&data_dir.join(STORAGE_DIRECTORY), join).await?;
    Ok(found.and_then(|(cluster_id, foreign_clusters)| explain(data_dir, &cluster_id, &foreign_clusters)))
}

fn explain(data_dir: &Path, cluster_id: &str, foreign_clusters: &ForeignClusters) -> Option<String> {
    let short = |id: &str| id.chars().take(ID_DIGITS).collect::<String>();
    let others: Vec<_> =
        foreign_clusters.iter().map(|(address, id)| format!("{address} to {}", short(id))).collect();
    if others.is_empty() {
        return None;
    }
    let directory = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let directory = crate::domain::plain_text::shell_word(&directory.to_string_lossy());
    Some(format!(
        "not in the cluster of --join: {directory} belongs to cluster {} since an earlier start, {}; to join, run `rookery node \
         rejoin --data-dir {directory}` and start the node again, unless this node has the devices you want to keep",
        short(cluster_id),
        others.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_includes_the_rejoin_command() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(explain(dir.path(), "0123456789", &ForeignClusters::new()), None);
        let foreign_clusters = ForeignClusters::from([("n2:8550".to_owned(), "abcdef012345".to_owned())]);
        let text = explain(dir.path(), "0123456789", &foreign_clusters).unwrap();
        let command =
            format!("rookery node rejoin --data-dir {}", dir.path().canonicalize().unwrap().display());
        for part in ["cluster 01234567 ", "n2:8550 to abcdef01;", &command] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}

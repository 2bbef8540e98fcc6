//! Under which conditions a running cluster is measured, for the first line of a report: as much as
//! the cluster shows and its user says, and no more.

use highwater_bench::pipeline::Files;
use highwater_client::{Admin, Broker, Client};

use crate::cluster::{METRICS_CONFIG, is_here};

/// What Highwater promises, whatever its options are.
pub(super) const SYNCED_ON_A_QUORUM: &str =
    "on disk (synced) on a quorum before the acknowledgement";

#[derive(Debug, clap::Args)]
pub(super) struct Conditions {
    /// What an acknowledgement means, for the first line of the report [default: known of Highwater,
    /// not of others].
    #[arg(long, value_name = "TEXT")]
    durability: Option<String>,
    /// How the files are that the cluster writes to, for the first line of the report: made for it, or
    /// written before and recycled. The cluster does not show it.
    #[arg(long, value_name = "fresh|steady", value_parser = ["fresh", "steady"])]
    files: Option<String>,
}

impl Conditions {
    /// As the first line has them.
    pub(super) async fn text(&self, client: &Client) -> String {
        let admin = client.admin();
        let cluster = admin.describe_cluster().await;
        let brokers = cluster.map_or_else(|_| Vec::new(), |cluster| cluster.brokers);
        let is_ours = self.durability.is_none() && is_highwater(&admin, &brokers).await;
        self.line(is_ours, nodes_here(&brokers).await)
    }

    /// Those of a bare path that the cluster is held against.
    pub(super) fn files(&self) -> Files {
        match self.files.as_deref() {
            Some("steady") => Files::Steady,
            _ => Files::Fresh,
        }
    }

    fn line(&self, is_highwater: bool, nodes_here: Option<usize>) -> String {
        let durability = match &self.durability {
            Some(text) => text,
            None if is_highwater => SYNCED_ON_A_QUORUM,
            None => "not known (--durability says it)",
        };
        let nodes = match nodes_here {
            None => String::new(),
            Some(1) => "; 1 node, on this machine".to_owned(),
            Some(nodes) => format!("; {nodes} nodes share this machine"),
        };
        let files = self.files.as_deref();
        let files = files.unwrap_or("not known (--files says it)");
        format!("{durability}{nodes}; files {files}")
    }
}

/// Whether the first broker that answers has a config that no other's has.
async fn is_highwater(admin: &Admin, brokers: &[Broker]) -> bool {
    for broker in brokers {
        if let Ok(configs) = admin.describe_broker_configs(broker.id).await {
            return configs.iter().any(|config| config.name == METRICS_CONFIG);
        }
    }
    false
}

/// How many nodes there are, if all of them are on this machine.
async fn nodes_here(brokers: &[Broker]) -> Option<usize> {
    for broker in brokers {
        if !is_here(&broker.host).await {
            return None;
        }
    }
    (!brokers.is_empty()).then_some(brokers.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_is_not_claimed() {
        let nothing_said = Conditions {
            durability: None,
            files: None,
        };
        assert_eq!(
            nothing_said.line(false, None),
            "not known (--durability says it); files not known (--files says it)"
        );
        let ours = nothing_said.line(true, Some(3));
        assert!(ours.starts_with("on disk (synced) on a quorum"), "{ours}");
        assert!(ours.contains("; 3 nodes share this machine; "), "{ours}");
        let said = Conditions {
            durability: Some("page cache".to_owned()),
            files: Some("steady".to_owned()),
        };
        assert_eq!(
            said.line(false, Some(1)),
            "page cache; 1 node, on this machine; files steady"
        );
    }
}

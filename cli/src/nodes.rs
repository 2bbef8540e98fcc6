//! Nodes in this process: how they start and end.

use std::time::Duration;

use highwater::config::Config;
use highwater::{Node, NodeError};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::exit::{Failure, Kind};
use crate::interrupt::Interrupt;

/// How often it is looked whether a node has closed itself.
const FAILURE_POLL: Duration = Duration::from_millis(200);

/// Starts a node, in a process that may open as many files as the system allows.
pub(crate) fn start(config: Config) -> Result<Node, Failure> {
    allow_files();
    Ok(Node::start(config)?)
}

/// Raises the soft limit of open files to the hard one. It is often 1,024, for the sake of programs
/// that use select(2); connections and the logs of partitions take more.
pub(crate) fn allow_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

/// Waits until the user wants an end, or a node has closed itself: why it has.
pub(crate) async fn run(nodes: &[Node], interrupt: &Interrupt) -> Option<NodeError> {
    loop {
        let failure = nodes.iter().find_map(Node::failure);
        if failure.is_some() {
            return failure;
        }
        tokio::select! {
            () = interrupt.wait() => return None,
            () = tokio::time::sleep(FAILURE_POLL) => {}
        }
    }
}

/// Stops all nodes, one of which may have failed.
///
/// # Errors
/// When a node has failed: with [`Kind::Disk`], or [`Kind::Setup`] if its configuration is wrong.
pub(crate) async fn stop(
    nodes: impl IntoIterator<Item = Node>,
    failure: Option<NodeError>,
) -> Result<(), Failure> {
    // At the same time: each would wait for the others to take its leadership over.
    let stopping: Vec<_> = nodes
        .into_iter()
        .map(|node| tokio::task::spawn_blocking(move || node.stop()))
        .collect();
    let mut result = failure.map_or(Ok(()), |error| Err(failed(&error)));
    for stopped in stopping {
        if let Ok(Err(error)) = stopped.await {
            result = result.and(Err(failed(&error)));
        }
    }
    result
}

fn failed(error: &NodeError) -> Failure {
    let kind = match error {
        NodeError::Misconfigured(_) => Kind::Setup,
        _ => Kind::Disk,
    };
    Failure::new(kind, error)
}

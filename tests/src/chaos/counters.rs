//! What the nodes count while a run lasts.
//!
//! It shows which paths the run has taken. It also shows damage that no history does, since another replica
//! has made up for it: no fault here changes what was synced, so such damage is of the server's own making.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{anyhow, ensure};

use super::net::Namespace;

/// How often a node is asked, and how long it may take. What it counts just before it is killed is missed.
const INTERVAL: Duration = Duration::from_millis(250);

/// Paths that only some loads take.
const PATHS: [&str; 7] = [
    "files_recycled",
    "files_grown",
    "queued_writes",
    "appends_delayed",
    "direct_bytes",
    "mapped_bytes",
    "scrubbed_files",
];

/// What stays at zero unless something is damaged.
const DAMAGE: [&str; 4] = ["quarantined", "frozen", "repairs_begun", "scrub_findings"];

/// The most that any node has said of each of its numbers, in any of its lives.
#[derive(Debug, Default)]
pub(crate) struct Counted(BTreeMap<String, u64>);

impl Counted {
    /// Takes in what is in Prometheus' text format.
    fn read(&mut self, text: &str) {
        for (name, value) in text.lines().filter_map(sample) {
            let most = self.0.entry(name.to_owned()).or_default();
            *most = value.max(*most);
        }
    }

    /// Which paths were taken how often, in words.
    pub(crate) fn paths(&self) -> String {
        PATHS
            .map(|name| format!("{name} {}", self.0[name]))
            .join(", ")
    }

    /// A sentence for each sign of damage.
    pub(crate) fn damage(&self) -> impl Iterator<Item = String> {
        let seen = DAMAGE.into_iter().filter(|name| self.0[*name] > 0);
        seen.map(|name| format!("a node has counted damage: {name} {}", self.0[name]))
    }
}

fn sample(line: &str) -> Option<(&str, u64)> {
    let (name, rest) = line.strip_prefix("highwater_")?.split_once('{')?;
    let (_, value) = rest.rsplit_once(' ')?;
    Some((name.trim_end_matches("_total"), value.parse().ok()?))
}

/// A thread that asks the nodes, until this is dropped.
#[derive(Debug)]
pub(crate) struct Scraper {
    goes_on: mpsc::Sender<()>,
    thread: JoinHandle<io::Result<Counted>>,
}

impl Scraper {
    /// Of nodes that live in these namespaces, and have their metrics at these addresses.
    pub(crate) fn start(nodes: Vec<(Arc<Namespace>, SocketAddr)>) -> io::Result<Scraper> {
        let (goes_on, end) = mpsc::channel();
        let run = move || {
            let mut counted = Counted::default();
            loop {
                let is_last = end.recv_timeout(INTERVAL) != Err(mpsc::RecvTimeoutError::Timeout);
                for (namespace, address) in &nodes {
                    namespace.enter()?;
                    // It may be dead, paused, or out of descriptors.
                    counted.read(&scrape(address).unwrap_or_default());
                }
                if is_last {
                    return Ok(counted);
                }
            }
        };
        let thread = thread::Builder::new().name("chaos-scraper".to_owned());
        let thread = thread.spawn(run)?;
        Ok(Scraper { goes_on, thread })
    }

    /// Asks them once more, and tells.
    pub(crate) fn finish(self) -> anyhow::Result<Counted> {
        drop(self.goes_on);
        let counted = self.thread.join();
        let counted = counted.map_err(|_| anyhow!("the scraper panicked"))??;
        for name in PATHS.into_iter().chain(DAMAGE) {
            ensure!(counted.0.contains_key(name), "no node has told its {name}");
        }
        Ok(counted)
    }
}

fn scrape(address: &SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(address, INTERVAL)?;
    stream.set_read_timeout(Some(INTERVAL))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_remembered_when_it_is_mended_or_the_node_starts_anew() {
        let of = |name, value| format!("highwater_{name}{{node=\"1\"}} {value}\n");
        let whole = DAMAGE.map(|name| of(name, 0)).concat();
        let mut counted = Counted::default();
        counted.read(&whole);
        assert_eq!(counted.damage().count(), 0);
        counted.read(&of("repairs_begun_total", 2));
        counted.read(&whole);
        let damage: Vec<String> = counted.damage().collect();
        assert_eq!(damage, ["a node has counted damage: repairs_begun 2"]);
    }
}

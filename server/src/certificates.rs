//! A node's certificates: read at its start, and again whenever one of their files changes.
//!
//! Files are replaced one after the other, and by people. So new ones count only once they fit each
//! other and this node; until then the old ones stay in use. Connections that stand are not touched.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use highwater_net::{Credentials, ListenerTls, NodeIdentity, PeerTls, Trust};

use crate::config::TlsSection;
use crate::start::{Common, StartError};

/// How often the files are looked at.
const INTERVAL: Duration = Duration::from_secs(2);

/// So many days before a certificate ends, that is said.
const WARNING_DAYS: [u32; 4] = [0, 1, 7, 30];

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Of each file that is there: its inode, and when that changed last.
type Versions = [Option<(u64, i64, i64)>; 5];

fn versions(files: &TlsSection) -> Versions {
    let version = |path: &Path| {
        let metadata = path.metadata().ok()?;
        Some((metadata.ino(), metadata.ctime(), metadata.ctime_nsec()))
    };
    [
        version(&files.ca),
        version(&files.certificate),
        version(&files.key),
        version(&files.client_certificate),
        version(&files.client_key),
    ]
}

/// What the files held at one time.
#[derive(Clone)]
pub(crate) struct Certificates {
    pub(crate) peer: PeerTls,
    pub(crate) listener: ListenerTls,
    trust: Trust,
    node: Credentials,
    /// When the first of the two ends. Nobody looks at the dates of an authority that it trusts.
    valid_until: SystemTime,
    versions: Versions,
}

impl Certificates {
    /// Reads those of the node `own`. Dates are not held against them: a node that is alone needs none.
    pub(crate) fn read(files: &TlsSection, own: NodeIdentity) -> Result<Self, StartError> {
        // First, so that what changes meanwhile is read again.
        let versions = versions(files);
        let trust = Trust::read(&files.ca)?;
        let node = Credentials::read(&files.certificate, &files.key)?;
        let listener = Credentials::read(&files.client_certificate, &files.client_key)?;
        let peer = PeerTls::new(&trust, &node)?;
        // Every peer would refuse it; better to say so here.
        if peer.identity() != own {
            return Err(StartError::Membership(format!(
                "{} is the certificate of {}, not of this data directory's node",
                files.certificate.display(),
                peer.identity()
            )));
        }
        let valid_until = node.valid_until().min(listener.valid_until());
        Ok(Self {
            peer,
            listener: ListenerTls::new(&listener)?,
            trust,
            node,
            valid_until: valid_until.unwrap_or(UNIX_EPOCH),
            versions,
        })
    }

    /// Those that are to take the place of others.
    fn read_next(files: &TlsSection, own: NodeIdentity) -> Result<Self, StartError> {
        let next = Self::read(files, own)?;
        // Or the mistake would show only when a link breaks, which may be months later.
        next.trust.verify_node(&next.node)?;
        Ok(next)
    }

    /// When the first of them ends, in seconds since the Unix epoch.
    pub(crate) fn expiry_seconds(&self) -> u64 {
        let since = self.valid_until.duration_since(UNIX_EPOCH);
        since.unwrap_or_default().as_secs()
    }

    /// The fewest of [`WARNING_DAYS`] within which one ends.
    fn ends_within_days(&self, now: SystemTime) -> Option<u32> {
        let left = self.valid_until.duration_since(now).unwrap_or_default();
        WARNING_DAYS.into_iter().find(|&days| left <= DAY * days)
    }
}

/// Gives new certificates to `replace`, and warns of their end, for ever. Runs on shard 0's own task
/// set; another thread waits for the disk.
pub(crate) async fn watch(common: Arc<Common>, replace: impl Fn(&Certificates)) {
    let mut used = common.first_certificates.clone();
    let (mut warned_days, mut refused) = (None, None);
    loop {
        let days = used.ends_within_days(SystemTime::now());
        if days != warned_days {
            warn_of_end(days);
            warned_days = days;
        }
        tokio::time::sleep(INTERVAL).await;
        let (files, own, known) = (
            common.config.tls.clone(),
            used.peer.identity(),
            used.versions,
        );
        let changed = tokio::task::spawn_blocking(move || {
            let found = versions(&files);
            (found != known).then(|| (found, Certificates::read_next(&files, own)))
        });
        match changed.await.ok().flatten() {
            Some((_, Ok(next))) => {
                replace(&next);
                let expiry = &common.certificate_expiry_seconds;
                expiry.store(next.expiry_seconds(), Ordering::Relaxed);
                tracing::info!("new certificates are in use");
                used = next;
            }
            // Said once, but tried again: they may not be valid yet.
            Some((found, Err(error))) if refused != Some(found) => {
                tracing::warn!(%error, "the old certificates stay in use");
                refused = Some(found);
            }
            _ => {}
        }
    }
}

fn warn_of_end(within_days: Option<u32>) {
    const WHICH: &str = "tls.certificate or tls.client_certificate";
    match within_days {
        None => {}
        Some(0) => tracing::error!("{WHICH} has expired: new connections fail; replace the file"),
        Some(within_days) => tracing::warn!(within_days, "{WHICH} expires; replace the file"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use highwater_net::TlsError;
    use tempfile::TempDir;

    use super::*;
    use crate::config::Config;
    use crate::setup::{CONFIG_FILE, ClusterPlan, make_cluster};

    /// The files of three nodes, and who the first is.
    fn cluster() -> (TempDir, Vec<TlsSection>, NodeIdentity) {
        let folder = TempDir::new().unwrap();
        let nodes = make_cluster(folder.path(), &ClusterPlan::default()).unwrap();
        let configs = nodes
            .iter()
            .map(|node| Config::read(&node.join(CONFIG_FILE)));
        let files: Vec<_> = configs.map(|config| config.unwrap().tls).collect();
        let node = Credentials::read(&files[0].certificate, &files[0].key).unwrap();
        let tls = PeerTls::new(&Trust::read(&files[0].ca).unwrap(), &node).unwrap();
        (folder, files, tls.identity())
    }

    #[test]
    fn x16_files_that_do_not_fit_replace_nothing() {
        let (_folder, files, own) = cluster();
        let (_other, foreign, _) = cluster();
        let refusal = || Certificates::read_next(&files[0], own).err();
        assert!(refusal().is_none());
        fs::copy(&foreign[0].ca, &files[0].ca).unwrap();
        assert!(matches!(
            refusal(),
            Some(StartError::Tls(TlsError::Refused(_)))
        ));
        fs::copy(&files[1].ca, &files[0].ca).unwrap();
        fs::copy(&files[1].key, &files[0].key).unwrap();
        assert!(matches!(
            refusal(),
            Some(StartError::Tls(TlsError::Rustls(_)))
        ));
        fs::copy(&files[1].certificate, &files[0].certificate).unwrap();
        assert!(matches!(refusal(), Some(StartError::Membership(_))));
    }

    #[test]
    fn x16_an_end_is_told_a_month_a_week_and_a_day_before() {
        let (_folder, files, own) = cluster();
        let used = Certificates::read(&files[0], own).unwrap();
        let before = |days| used.ends_within_days(used.valid_until - DAY * days);
        assert_eq!(before(31), None);
        assert_eq!(
            [30, 8, 7, 2, 1, 0].map(before),
            [30, 30, 7, 7, 1, 0].map(Some)
        );
        assert_eq!(used.ends_within_days(used.valid_until + DAY), Some(0));
    }
}

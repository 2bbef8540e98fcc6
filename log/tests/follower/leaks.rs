//! Whatever a store has been through, it comes to rest, and gives back memory, descriptors and files.

use std::time::Duration;

use super::replica::Node;
use super::{TURNS_MAX, World};

/// The journal's two copies.
const ALWAYS_OPEN: usize = 2;

/// Longer than all pauses, and than what unlinks rest for.
const PATIENCE: Duration = Duration::from_secs(200);

impl World {
    pub(super) fn check_for_leaks(&mut self, node: &mut Node) {
        // Each group may have a file that it writes, and a next one.
        let open_groups = self.replicas.len().min(self.config.open_groups_max.get());
        let of_groups = 2 * open_groups + self.config.open_files_max;
        self.check_rest(node, ALWAYS_OPEN + of_groups);

        self.replicas.iter_mut().for_each(|it| it.retain(node, 0));
        self.check_rest(node, ALWAYS_OPEN + of_groups);
        for replica in &self.replicas {
            let kept = self.files_in(&format!("groups/{}/", replica.group));
            assert!(kept.len() <= 4, "retention has left {kept:?}");
        }

        (0..self.replicas.len()).for_each(|which| self.replace(node, which));
        self.check_rest(node, ALWAYS_OPEN);
        let mut left = [self.files_in("groups/"), self.files_in("prepare/")].concat();
        left.retain(|it| self.config.recycle_bytes == 0 || !it.ends_with("spare"));
        assert!(left.is_empty(), "a removal has left {left:?}");
    }

    fn files_in(&self, folder: &str) -> Vec<String> {
        let files = self.disk.files().into_iter();
        files.filter(|it| it.starts_with(folder)).collect()
    }

    fn check_rest(&mut self, node: &mut Node, open_max: usize) {
        self.rest(node);
        assert_eq!(self.pool.budget().used(), 0, "memory at rest");
        let open: Vec<&str> = node.store.storage().open_paths().collect();
        assert!(open.len() <= open_max, "open at rest: {open:?}");
    }

    /// From deadline to deadline, and on to the end of the scrubber's pass.
    fn rest(&mut self, node: &mut Node) {
        let end = node.now + PATIENCE;
        for _ in 0..TURNS_MAX {
            self.turn(node);
            self.replicas.iter_mut().for_each(|it| it.seal(node));
            let soon = end.max(node.now + Duration::from_secs(1));
            match node.store.next_deadline() {
                _ if node.store.is_busy() => {}
                Some(at) if at < soon => node.now = node.now.max(at),
                _ => return,
            }
        }
        panic!("it does not come to rest");
    }
}

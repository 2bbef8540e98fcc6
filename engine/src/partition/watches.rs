//! Those who wait until something has passed a point.

use std::collections::{BTreeMap, BTreeSet};

use super::Origin;
use super::waiting::WAITING_MAX;
use crate::ops::OpError;

/// Who watches a number that only grows, by the point that it is to pass. Most long polls end in
/// vain, and each takes its watch back: so they are found by name, too.
#[derive(Debug, Default)]
pub(super) struct Watches<P> {
    by_point: BTreeSet<(P, Origin)>,
    /// The same, the other way round.
    points: BTreeMap<Origin, P>,
}

impl<P: Copy + Ord> Watches<P> {
    /// `origin` waits until `above` is passed.
    pub(super) fn watch(&mut self, above: P, origin: Origin) -> Result<(), OpError> {
        if self.points.len() >= WAITING_MAX {
            return Err(OpError::Busy("too many wait for records"));
        }
        self.points.insert(origin, above);
        self.by_point.insert((above, origin));
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.points.is_empty()
    }

    /// Takes those whose point lies below `reached`.
    pub(super) fn take_passed(&mut self, reached: P) -> impl Iterator<Item = Origin> + '_ {
        std::iter::from_fn(move || {
            let &(above, origin) = self.by_point.first()?;
            (above < reached).then(|| {
                self.cancel(origin);
                origin
            })
        })
    }

    /// Takes all.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Origin> + use<P> {
        self.points.clear();
        let all = std::mem::take(&mut self.by_point).into_iter();
        all.map(|(_, origin)| origin)
    }

    /// `origin` no longer waits. Whether it did.
    pub(super) fn cancel(&mut self, origin: Origin) -> bool {
        let point = self.points.remove(&origin);
        point.is_some_and(|above| self.by_point.remove(&(above, origin)))
    }

    /// Keeps no room for more.
    pub(super) fn shrink(&mut self) {
        if self.points.is_empty() {
            (self.by_point, self.points) = Default::default();
        }
    }
}

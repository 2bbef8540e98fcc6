//! A shard that rests has nothing to say.
//!
//! What a turn leaves behind without asking for another is not lost: it goes out when a beat or a
//! client happens to cause the next. So no history shows it, only latency does. Here a shard that
//! rests is woken for no reason now and then, and all its replicas are stepped, unless the plan
//! bounds backlogs tightly.

use std::time::Duration;

use super::super::oracle::{Violation, demand};
use super::nodes::POOL_BYTES;
use super::{Place, World};
use crate::{Input, Op, Output, Ticket};

/// One of so many rests is disturbed.
const RESTS: u8 = 16;

/// Of the questions that disturb it. Nobody waits for their answers.
const TICKET: Ticket = Ticket(u64::MAX);

impl World {
    /// A shard has asked for no turn before `due`.
    pub(super) fn note_rest(&mut self, at: Place, due: Duration) {
        if self.rest_rng.u8(..RESTS) == 0 {
            let wait = due.saturating_sub(self.now) * self.rest_rng.u32(..8) / 8;
            self.wake(at, self.now + wait);
        }
    }

    /// Before a turn: if nothing calls for it, has all replicas stepped in it, and says so.
    pub(super) fn disturb(&mut self, at: Place) -> bool {
        let node = self.nodes.get_mut(&at.node).expect("nodes stay");
        let running = &mut node.shards[usize::from(at.shard.0)];
        let rests = node.clock.at(self.now).monotonic < running.rests_until
            && node.disk.next_due(at.shard).is_none_or(|it| it > self.now);
        // One that the backlogs of others have held up is meant to go on only with its own next write.
        if rests && self.plan.backlog_bytes >= POOL_BYTES {
            for group in running.shard.groups() {
                let (ticket, op) = (TICKET, Op::Status);
                running.shard.push(Input::Local { ticket, group, op });
            }
        }
        rests
    }
}

/// What a shard has put out that was disturbed.
pub(super) fn judge(at: Place, outputs: &[Output]) -> Result<(), Violation> {
    let is_late = |it: &&Output| !matches!(it, Output::LocalDone { ticket: TICKET, .. });
    let late = outputs.iter().find(is_late);
    demand(late.is_none(), "a shard that rests owes nothing", || {
        format!("{at:?} has kept {late:?}")
    })
}

//! A large file that nobody needs is cut down piece by piece before it is unlinked.
//!
//! To discard such files whole keeps some disks from all else for a second and more (`docs/performance/scale.md`). Each
//! step here takes its turn among the [unlinks](super::unlinks), with a rest behind it.
//!
//! Only a [`Spare`] is cut: nobody maps it (RULES.md G-22), and no crash gives it back to its group.

use super::again::pause_after;
use super::files::SpareStep;
use super::{Action, Store};
use crate::config::StoreConfig;
use crate::prepare::Spare;
use crate::storage::{FileId, Op, Output, Storage, StorageError, folio_bytes_max};

/// So many bytes go for each that is written meanwhile, in larger pieces or whole files if it takes that.
const FREED_FOR_EACH: u64 = 2;

/// A file on its way to being empty.
#[derive(Debug)]
pub(super) struct Shrinking {
    spare: Spare,
    step: Step,
}

/// What is done next, or is under way.
#[derive(Debug, Clone, Copy)]
enum Step {
    Unprotect,
    Open,
    Cut {
        file: FileId,
        /// What the last cut leaves, in bytes.
        len: u64,
    },
}

/// Where nothing is recycled, a hard link to a file is to keep its bytes.
pub(super) fn goes_in_pieces(config: &StoreConfig, spare: &Spare) -> bool {
    config.recycle_bytes > 0 && spare.len / 2 >= config.shrink_bytes
}

impl<S: Storage> Store<S> {
    /// Whole pieces stay of a file, so that no cut goes through memory that a socket has borrowed.
    fn piece_bytes(&self, spare: &Spare) -> u64 {
        let unit = match spare.may_be_lent {
            true => folio_bytes_max(),
            false => u64::try_from(self.align).expect("an alignment fits into 64 bits"),
        };
        (self.config.shrink_bytes / unit).max(1) * unit
    }

    pub(super) fn shrink(&mut self, spare: Spare) {
        let step = Step::Unprotect;
        let action = Action::Shrink(Box::new(Shrinking { spare, step }));
        self.unlink_in_turn(action, spare.path(), false);
    }

    /// It is this file's turn. In a hurry all that is left goes at once.
    pub(super) fn shrink_step(
        &mut self,
        mut shrinking: Box<Shrinking>,
        path: String,
        hurries: bool,
    ) {
        let spare = shrinking.spare;
        let written = self.commons.disk().to_make_up_for;
        let owed = if hurries {
            u64::MAX
        } else {
            written * FREED_FOR_EACH
        };
        let op = match shrinking.step {
            Step::Unprotect | Step::Open if owed >= spare.len => {
                self.note_freed(spare.len);
                return self.submit(Action::Spare(SpareStep::Unlink(spare)), Op::Unlink { path });
            }
            Step::Unprotect => Op::Protect {
                path,
                read_only: false,
            },
            Step::Open => Op::Open { path, write: true },
            Step::Cut { file, len: before } => {
                let piece = self.piece_bytes(&spare);
                let len = before.saturating_sub(owed.max(1)) / piece * piece;
                self.note_freed(before - len);
                shrinking.step = Step::Cut { file, len };
                Op::Truncate { file, len }
            }
        };
        self.submit(Action::Shrink(shrinking), op);
    }

    fn note_freed(&self, bytes: u64) {
        let mut disk = self.commons.disk();
        disk.to_make_up_for = disk.to_make_up_for.saturating_sub(bytes / FREED_FOR_EACH);
    }

    pub(super) fn shrink_completed(
        &mut self,
        mut shrinking: Box<Shrinking>,
        result: Result<Output, StorageError>,
    ) {
        let Shrinking { spare, step } = *shrinking;
        let next = match (step, result) {
            (Step::Unprotect, Ok(_)) => Some(Step::Open),
            (Step::Open, Ok(Output::Opened { file, len, .. })) => Some(Step::Cut { file, len }),
            (Step::Open, Ok(other)) => unreachable!("opening answered {other:?}"),
            (Step::Cut { len, .. }, Ok(_)) => (len > 0).then_some(step),
            (_, Err(StorageError::NotFound { .. })) => None,
            // What gives room must need neither room nor a descriptor.
            (_, Err(error)) if pause_after(&error).is_some() => None,
            (_, Err(error)) => return self.fail(error),
        };
        if let Some(next) = next {
            shrinking.step = next;
            return self.unlink_goes_on(Action::Shrink(shrinking), spare.path());
        }
        if let Step::Cut { file, .. } = step {
            self.submit(Action::Forget, Op::Close { file });
        }
        self.unlink_goes_on(Action::Spare(SpareStep::Unlink(spare)), spare.path());
    }
}

//! What the disk refuses is read as zeros, and so judged as rot is. But at a log's end the rule takes zeros for
//! what was never written, or never acknowledged. There they count for the worst that they may hide: a frame
//! whose watermark says that more was durable.

use super::driver::{Body, FileImage};
use super::view::{Content, FileView, IdentityView};
use crate::format::BLOCK;
use crate::format::frame::HEADER_LEN;
use crate::ids::LogIndex;

/// In which of its files, and at what byte, a log that seems to end with `last` may go on unseen.
pub(super) fn hidden_end(files: &[FileImage], last: LogIndex) -> Option<(usize, u64)> {
    // Where a lower file ends, the `begin` above it says.
    let top = files.iter().rposition(|file| file.start().is_some());
    (top.unwrap_or(0)..files.len())
        .rev()
        .find_map(|at| Some((at, hidden_end_of(&files[at], last)?)))
}

fn hidden_end_of(file: &FileImage, last: LogIndex) -> Option<u64> {
    let (end, reach) = match &file.body {
        Body::Sealed(_) => return None,
        Body::Unread => (BLOCK as u64, u64::MAX),
        Body::Scanned(scan) => {
            let goes_beyond_run = scan.end.is_some_and(|end| end.before.index < last);
            let end = match goes_beyond_run {
                true => scan.good_end,
                false => scan.run_end,
            };
            match scan.written_end > end {
                true => (end, u64::MAX),
                // Frames lie one behind the other: if none begins here, the rest is room.
                false => (end, end + HEADER_LEN as u64),
            }
        }
    };
    file.bad_blocks.touch(end..reach).then_some(end)
}

/// Adds what such a file may hide.
pub(super) fn assume_the_worst(file: &mut FileView) {
    if let IdentityView::Bad { any_header } = &mut file.identity {
        *any_header = true;
    }
    let accepted = file.content.last_accepted();
    if let Content::Frames(frames) = &mut file.content {
        let seen = frames.beyond.iter().map(|it| it.index).chain(accepted);
        frames.beyond_claim = Some(seen.max().unwrap_or_default().next());
    }
}

//! Each bug that can be planted in the engine, and many of those of the log, are found by the
//! simulator.
//!
//!     cargo test --workspace --test mutants -- --nocapture

use std::iter;
use std::panic::{AssertUnwindSafe, catch_unwind};

use highwater_engine::mutants::{self as engine, Mutant as Engine};
use highwater_engine::testing::{Plan, Profile, World};
use highwater_log::mutants::{self as log, Mutant as Log};

/// How many seeds are tried.
const SEEDS_MAX: u64 = 1_000;

/// What a seed says of a planted bug; `None` if nothing.
fn finding(seed: u64, profile: Profile) -> Option<String> {
    let plan = Plan::new(seed, 3, profile);
    match catch_unwind(AssertUnwindSafe(|| World::new(plan).run())) {
        Ok(outcome) => outcome.result.err().map(|violation| violation.to_string()),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Some(format!("panicked: {}", text.unwrap_or("see above")))
        }
    }
}

/// A bug is planted; some seed must find it. The first that did when this was last written down is
/// tried before all others: to look for those that hide best takes minutes.
fn is_found(name: &str, profile: Profile, known: u64) {
    for seed in iter::once(known).chain(1..=SEEDS_MAX) {
        if let Some(what) = finding(seed, profile) {
            let what = what.lines().next().unwrap_or_default();
            println!("| {name} | {seed} | {what:.160} |");
            return;
        }
    }
    panic!("{name}: not in {SEEDS_MAX} seeds");
}

macro_rules! found {
    ($($test:ident: $crate_:ident $mutant:ident $profile:ident $seed:literal,)*) => {
        $(#[test]
        fn $test() {
            let mutant = found!(@$crate_ $mutant);
            found!(@plant $crate_ mutant);
            is_found(&format!("{mutant:?}"), Profile::$profile, $seed);
        })*
    };
    (@engine $mutant:ident) => { Engine::$mutant };
    (@log $mutant:ident) => { Log::$mutant };
    (@plant engine $planted:ident) => { engine::plant(Some($planted)) };
    (@plant log $planted:ident) => { log::plant(Some($planted)) };
}

// What is planted, where, and the seed that found it last.
found! {
    a_produce_is_acknowledged_by_the_leader_alone: engine AckBeforeCommit Swarm 1,
    what_was_appended_is_said_to_have_failed: engine DefiniteErrorAfterAppend Swarm 10,
    the_high_watermark_is_the_end: engine HighWatermarkIsEnd Swarm 4,
    consumers_see_what_is_not_committed: engine VisibleBeforeCommit Swarm 1,
    producers_are_not_rebuilt: engine ProducersNotRebuilt Swarm 3,
    producers_are_not_cut: engine ProducersNotCut Swarm 1,
    messages_are_left_behind: engine MessagesLeftBehind Swarm 2,
    a_command_is_answered_by_an_old_state: engine AnswerWithoutReadPoint Swarm 4,
    the_last_log_start_counts: engine LastLogStartCounts Swarm 4,
    a_deposed_leader_searches: engine SearchWithoutReadPoint Swarm 101,
    the_latest_record_is_not_awaited: engine LatestRecordNotAwaited Swarm 4,
    a_search_finds_what_is_not_committed: engine SearchFindsUncommitted Swarm 4,
    a_write_is_reported_too_early: log AckBeforeWrite Swarm 3,
    a_promise_is_reported_too_early: log AckBeforePromise Swarm 6,
    entries_come_before_their_term: log EntriesBeforeTerm Swarm 12,
    the_groups_directory_is_not_synced: log GroupDirNotSynced Swarm 1,
    a_new_groups_directory_is_not_synced: log GroupsDirNotSynced Swarm 1,
    a_write_claims_itself: log WriteClaimsItself Swarm 82,
    files_are_unlinked_too_early: log UnlinkBeforeBegin Swarm 32,
    a_file_is_begun_amid_zeros: log BegunAmidZeros Swarm 317,
    what_recovery_found_is_not_synced: log RecoveredNotSynced Swarm 17,
    a_failed_write_counts: log FailedWriteCounts Swarm 73,
    retired_files_go_newest_first: log RetiredNewestFirst Swarm 39,
    retention_believes_a_clock_that_jumps: engine RetentionBelievesClock Swarm 29,
    a_start_believes_its_clock: engine StartBelievesClock Swarm 4,
}

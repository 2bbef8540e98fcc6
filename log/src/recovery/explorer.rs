//! Every state within small bounds: the production rule, run over all disks that appends,
//! rolls, cuts, bases, retention, promises, crashes and one fault can leave (PROOF.md, M3, M4).
//!
//! The disk is abstract ([`disk`], [`journal`]): frames are symbols, and a crash leaves any
//! subset of those in flight. [`world`] is the process and its recovery, step by step; [`spec`]
//! is what the design owes, told without the rule; [`search`] visits everything.

mod disk;
mod journal;
mod search;
mod spec;
mod world;

use search::{Order, explore};
use world::{Bounds, Slip, Subject};

use super::classify::{Mistake, Rule};

/// Nothing may happen.
const NOTHING: Bounds = Bounds {
    entries: 0,
    batch: 2,
    cuts: 0,
    rolls: 0,
    crashes: 0,
    pushes: 0,
    votes: 0,
    rots: 0,
    retentions: 0,
};

/// Explores, prints how much, and panics with the way to the first broken promise.
fn check(name: &str, bounds: Bounds, states_min: usize) {
    let found = explore(bounds, &Subject::default(), Order::DeepestFirst);
    println!("{name}: {} states", found.states);
    if let Some(broken) = &found.broken {
        broken.steps.iter().for_each(|step| println!("{step:?}"));
        println!("{:?}", broken.world);
        panic!("{name}: {}", broken.violation);
    }
    assert!(
        found.states >= states_min,
        "{name}: {} states",
        found.states
    );
}

/// A history of appends and rolls through crashes.
const APPENDS: Bounds = Bounds {
    entries: 3,
    crashes: 2,
    rolls: 1,
    ..NOTHING
};

const CUTS: Bounds = Bounds {
    entries: 2,
    cuts: 2,
    crashes: 2,
    ..NOTHING
};

const RETENTION: Bounds = Bounds {
    entries: 2,
    rolls: 2,
    retentions: 2,
    crashes: 2,
    ..NOTHING
};

const ROTTEN_APPENDS: Bounds = Bounds {
    entries: 4,
    rolls: 1,
    crashes: 1,
    rots: 1,
    ..NOTHING
};

const ROTTEN_CUTS: Bounds = Bounds {
    entries: 2,
    cuts: 2,
    crashes: 1,
    rots: 1,
    ..NOTHING
};

/// A cut that is followed by more entries than it has taken back, and by another file.
const ROTTEN_MIDDLE: Bounds = Bounds {
    entries: 3,
    cuts: 1,
    ..ROTTEN_APPENDS
};

const ROTTEN_POSITIONS: Bounds = Bounds {
    entries: 2,
    cuts: 1,
    pushes: 1,
    crashes: 1,
    rots: 1,
    ..NOTHING
};

const ROTTEN_RETENTION: Bounds = Bounds {
    entries: 2,
    rolls: 2,
    retentions: 2,
    crashes: 1,
    rots: 1,
    ..NOTHING
};

const VOTES: Bounds = Bounds {
    crashes: 2,
    votes: 3,
    rots: 1,
    ..NOTHING
};

#[test]
fn appends_are_kept() {
    check("appends", APPENDS, 390_000);
}

#[test]
fn cuts_and_bases_happen_or_do_not() {
    check("cuts", CUTS, 1_800_000);
}

#[test]
fn retention_loses_nothing_else() {
    check("retention", RETENTION, 900_000);
}

#[test]
fn rot_among_appends_is_found() {
    check("rotten appends", ROTTEN_APPENDS, 350_000);
}

#[test]
fn rot_among_cuts_is_found() {
    check("rotten cuts", ROTTEN_CUTS, 550_000);
}

#[test]
fn rot_in_a_cut_brings_nothing_back() {
    check("rotten middle", ROTTEN_MIDDLE, 3_000_000);
}

#[test]
fn rot_below_the_journals_position_is_found() {
    check("rotten positions", ROTTEN_POSITIONS, 700_000);
}

#[test]
fn rot_beside_retention_is_found() {
    check("rotten retention", ROTTEN_RETENTION, 300_000);
}

#[test]
fn promises_survive_one_rotten_copy() {
    check("votes", VOTES, 300_000);
}

/// Bounds that need more than a minute: three crashes, all kinds of steps mixed.
#[test]
#[ignore = "takes minutes"]
fn keeps_every_promise_in_wider_bounds() {
    let mixed = Bounds {
        entries: 3,
        cuts: 1,
        rolls: 1,
        pushes: 1,
        crashes: 2,
        rots: 1,
        ..NOTHING
    };
    check("mixed", mixed, 1);
    check(
        "votes, three crashes",
        Bounds {
            crashes: 3,
            ..VOTES
        },
        1,
    );
}

/// Asserts that a mistake breaks a promise, and prints after how many states it is found.
fn find(name: &str, bounds: Bounds, subject: &Subject) {
    let found = explore(bounds, subject, Order::ShortestFirst);
    let broken = found
        .broken
        .unwrap_or_else(|| panic!("{name} is not found"));
    println!(
        "{name}: after {} states and {} steps: {}",
        found.states,
        broken.steps.len(),
        broken.violation
    );
}

fn find_mistake(mistake: Mistake, bounds: Bounds) {
    let rule = Rule {
        mistake: Some(mistake),
    };
    find(
        &format!("{mistake:?}"),
        bounds,
        &Subject { rule, slip: None },
    );
}

fn find_slip(slip: Slip, bounds: Bounds) {
    let subject = Subject {
        rule: Rule::default(),
        slip: Some(slip),
    };
    find(&format!("{slip:?}"), bounds, &subject);
}

#[test]
fn mistakes_in_the_rule_are_found() {
    let cut_at_position = Bounds {
        rots: 0,
        ..ROTTEN_POSITIONS
    };
    find_mistake(Mistake::FirstBadAlwaysCuts, ROTTEN_APPENDS);
    find_mistake(Mistake::WatermarksBeyondIgnored, ROTTEN_APPENDS);
    find_mistake(Mistake::CutDoesNotCap, cut_at_position);
    find_mistake(Mistake::BaseDoesNotVoid, cut_at_position);
    find_mistake(Mistake::BadBeginAlwaysTorn, ROTTEN_APPENDS);
    find_mistake(Mistake::PositionIgnored, ROTTEN_POSITIONS);
    find_mistake(Mistake::TornAnywhere, ROTTEN_APPENDS);
    find_mistake(Mistake::TailAlwaysVerified, ROTTEN_APPENDS);
    find_mistake(Mistake::HoleHidesNoCut, ROTTEN_MIDDLE);
}

#[test]
fn slips_of_the_driver_are_found() {
    find_slip(Slip::NoFreshCheckpoint, VOTES);
    find_slip(Slip::PromiseInOneCopy, VOTES);
    let three_crashes = Bounds {
        crashes: 3,
        votes: 2,
        ..VOTES
    };
    find_slip(Slip::HalfNotMirrored, three_crashes);
    find_slip(Slip::TailNotSynced, APPENDS);
    find_slip(Slip::AppendsToRecoveredTail, APPENDS);
    find_slip(Slip::FirstWriteClaims, APPENDS);
    find_slip(Slip::NameNotSynced, APPENDS);
}

//! How long ids, files and operations last.

use highwater_log::storage::{Op, Output, Preparation, StorageError, Token};

use super::path;
use crate::driver::Subject;

pub(crate) fn an_id_ends_with_its_file(subject: &Subject) {
    let mut disk = subject.open();
    let old = disk.create_and_open("a", 1);
    disk.done(Op::Close { file: old });
    let new = disk.create_and_open("b", 1);
    let block = disk.alignment();
    refused!(
        disk,
        Op::Read {
            file: old,
            offset: 0,
            len: block
        },
        Invalid
    );
    refused!(
        disk,
        Op::Write {
            file: old,
            offset: 0,
            data: disk.blocks(1, 1)
        },
        Invalid
    );
    refused!(disk, Op::Sync { file: old }, Invalid);
    refused!(disk, Op::Truncate { file: old, len: 0 }, Invalid);
    refused!(disk, Op::Close { file: old }, Invalid);
    assert!(disk.read(new, 0, 1).iter().all(|byte| *byte == 0));
}

pub(crate) fn closing_waits_for_what_was_submitted(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1);
    let data = disk.blocks(1, 5);
    disk.submit(Op::Write {
        file,
        offset: 0,
        data: data.clone(),
    });
    disk.submit(Op::Close { file });
    for (token, answer) in disk.collect() {
        assert!(answer.is_ok(), "{token:?}: {answer:?}");
    }
    let (file, _) = disk.open("a");
    assert_eq!(disk.read(file, 0, 1), data);
}

pub(crate) fn an_unlinked_file_is_closed_in_the_middle_of_a_write(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1);
    disk.sync_dir("");
    disk.done(Op::Unlink { path: path("a") });
    disk.sync_dir("");
    disk.submit(Op::Write {
        file,
        offset: 0,
        data: disk.blocks(1, 5),
    });
    disk.submit(Op::Close { file });
    for (token, answer) in disk.collect() {
        assert!(answer.is_ok(), "{token:?}: {answer:?}");
    }
}

pub(crate) fn an_id_for_reading_changes_nothing(subject: &Subject) {
    let mut disk = subject.open();
    disk.create("a", 1);
    let file = match disk.run(Op::Open {
        path: path("a"),
        write: false,
    }) {
        Ok(Output::Opened {
            file,
            read_only: false,
            ..
        }) => file,
        other => panic!("{other:?}"),
    };
    refused!(
        disk,
        Op::Write {
            file,
            offset: 0,
            data: disk.blocks(1, 1)
        },
        Invalid
    );
    let (offset, len) = (0, disk.block());
    refused!(disk, Op::Zero { file, offset, len }, Invalid);
    let len = 100 * disk.block();
    refused!(disk, Op::Grow { file, len }, Invalid);
    refused!(disk, Op::Truncate { file, len: 0 }, Invalid);
    refused!(disk, Op::Sync { file }, Invalid);
    assert_eq!(disk.read(file, 0, 1).len(), disk.alignment());
}

pub(crate) fn the_next_life_finds_what_was_written(subject: &Subject) {
    let mut disk = subject.open();
    let data = disk.blocks(2, 8);
    disk.done(Op::MakeDir { path: path("d") });
    let file = disk.create_and_open("d/a", 4);
    disk.write(file, 1, &data);
    drop(disk);
    let mut disk = subject.open();
    let (file, len) = disk.open("d/a");
    assert_eq!(len, 4 * disk.block());
    assert_eq!(disk.read(file, 1, 2), data);
}

pub(crate) fn a_life_may_end_in_the_middle(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 64);
    for block in 0..64 {
        let data = disk.blocks(1, 1);
        let offset = block * disk.block();
        disk.submit(Op::Write { file, offset, data });
    }
    disk.submit(disk.create_op("b", 1000, Preparation::Zero));
    disk.storage().flush();
    drop(disk);
    let mut disk = subject.open();
    let (file, _) = disk.open("a");
    let whole = disk.blocks(1, 1);
    for block in 0..64 {
        let data = disk.read(file, block, 1);
        assert!(
            data == whole || data.iter().all(|byte| *byte == 0),
            "block {block}"
        );
    }
}

pub(crate) fn an_unlinked_file_lives_until_it_is_closed(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1);
    disk.done(Op::Unlink { path: path("a") });
    disk.sync_dir("");
    refused!(
        disk,
        Op::Open {
            path: path("a"),
            write: false
        },
        NotFound
    );
    let data = disk.blocks(1, 6);
    disk.write(file, 0, &data);
    assert_eq!(disk.read(file, 0, 1), data);
    disk.create("a", 2);
    assert_eq!(
        disk.read(file, 0, 1),
        data,
        "the new file of that name is another"
    );
    disk.done(Op::Close { file });
    assert_eq!(disk.open("a").1, 2 * disk.block());
}

pub(crate) fn wait_returns_when_nothing_is_in_flight(subject: &Subject) {
    let mut disk = subject.open();
    disk.storage().wait();
    assert_eq!(disk.storage().in_flight(), 0);
    disk.submit(Op::Space);
    assert_eq!(disk.storage().in_flight(), 1);
    disk.storage().wait();
    disk.storage().wait();
    assert_eq!(disk.storage().in_flight(), 1, "until it is handed out");
    assert_eq!(disk.collect().len(), 1);
    disk.storage().wait();
}

pub(crate) fn everything_completes_once(subject: &Subject) {
    let mut disk = subject.open();
    let block = disk.alignment();
    let files: Vec<_> = (0..8)
        .map(|n| disk.create_and_open(&format!("f{n}"), 64))
        .collect();
    let mut sent = 0;
    for round in 0..20u64 {
        for (file, seed) in files.iter().copied().zip(0u8..) {
            let offset = round * disk.block();
            let data = disk.blocks(1, seed ^ round as u8);
            disk.submit(Op::Write { file, offset, data });
            disk.submit(Op::Read {
                file,
                offset: 63 * disk.block(),
                len: block,
            });
            disk.submit(Op::Read {
                file,
                offset: 3,
                len: block,
            });
            disk.submit(Op::Sync { file });
            disk.submit(Op::Open {
                path: path("missing"),
                write: false,
            });
            disk.submit(Op::SyncDir { path: path("") });
            sent += 6;
            if seed % 3 == 0 {
                disk.storage().flush();
            }
        }
    }
    let answers = disk.collect();
    assert_eq!(answers.len(), sent);
    for (Token(token), answer) in answers {
        let refused = matches!(token.wrapping_sub(16) % 6, 2 | 4);
        assert_eq!(answer.is_err(), refused, "{token}: {answer:?}");
    }
    for (file, seed) in files.iter().copied().zip(0u8..) {
        for round in 0..20u64 {
            let expected = disk.blocks(1, seed ^ round as u8);
            assert_eq!(
                disk.read(file, round, 1),
                expected,
                "file {seed} block {round}"
            );
        }
    }
}

pub(crate) fn many_writes_to_one_file_overlap_in_time(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1500);
    for block in 0..1500u64 {
        let data = disk.blocks(1, (block % 251) as u8);
        disk.submit(Op::Write {
            file,
            offset: block * disk.block(),
            data,
        });
    }
    for (token, answer) in disk.collect() {
        assert!(matches!(answer, Ok(Output::Done)), "{token:?}: {answer:?}");
    }
    for block in (0..1500).step_by(7) {
        assert_eq!(
            disk.read(file, block, 1),
            disk.blocks(1, (block % 251) as u8)
        );
    }
}

pub(crate) fn counters_count(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 4);
    disk.write(file, 0, &disk.blocks(2, 1));
    disk.read(file, 2, 4);
    disk.fails(Op::Sync {
        file: highwater_log::storage::FileId::MIN,
    });
    let counters = disk.counters();
    assert_eq!(
        (counters.submitted, counters.completed, counters.failed),
        (5, 5, 1)
    );
    assert_eq!(counters.bytes_written, 2 * disk.block());
    assert_eq!(counters.bytes_read, 2 * disk.block());
}

//! Paths and directories.

use highwater_log::storage::{Op, Output, Preparation, StorageError};

use super::path;
use crate::driver::Subject;

pub(crate) fn create_refuses_what_is_there(subject: &Subject) {
    let mut disk = subject.open();
    disk.create("a", 2);
    disk.done(Op::MakeDir { path: path("d") });
    refused!(disk, disk.create_op("a", 1, Preparation::Zero), Exists);
    refused!(disk, disk.create_op("d", 1, Preparation::Zero), Exists);
    assert_eq!(
        disk.open("a").1,
        2 * disk.block(),
        "the old file is untouched"
    );
}

pub(crate) fn what_is_not_there_is_not_found(subject: &Subject) {
    let mut disk = subject.open();
    disk.done(Op::MakeDir { path: path("d") });
    disk.create("a", 1);
    refused!(
        disk,
        Op::Open {
            path: path("x"),
            write: false
        },
        NotFound
    );
    refused!(
        disk,
        Op::Open {
            path: path("x/y"),
            write: true
        },
        NotFound
    );
    refused!(
        disk,
        Op::Open {
            path: path("d"),
            write: false
        },
        NotFound
    );
    refused!(
        disk,
        Op::Open {
            path: path("a/b"),
            write: false
        },
        NotFound
    );
    refused!(disk, Op::Unlink { path: path("x") }, NotFound);
    refused!(disk, Op::Unlink { path: path("d") }, NotFound);
    refused!(
        disk,
        Op::Rename {
            from: path("x"),
            to: path("y")
        },
        NotFound
    );
    refused!(
        disk,
        Op::Rename {
            from: path("a"),
            to: path("x/a")
        },
        NotFound
    );
    refused!(
        disk,
        Op::Protect {
            path: path("x"),
            read_only: true
        },
        NotFound
    );
    refused!(disk, Op::Map { path: path("x") }, NotFound);
    refused!(disk, Op::Map { path: path("d") }, NotFound);
    refused!(disk, Op::List { path: path("x") }, NotFound);
    refused!(disk, Op::List { path: path("a") }, NotFound);
    refused!(disk, Op::SyncDir { path: path("x") }, NotFound);
    refused!(disk, Op::RemoveDir { path: path("x") }, NotFound);
    refused!(disk, Op::RemoveDir { path: path("a") }, NotFound);
    refused!(disk, Op::MakeDir { path: path("x/y") }, NotFound);
    refused!(disk, disk.create_op("x/y", 1, Preparation::Zero), NotFound);
    assert_eq!(disk.names(""), ["a", "d"]);
}

pub(crate) fn paths_do_not_leave_the_directory(subject: &Subject) {
    let mut disk = subject.open();
    for bad in ["../a", "/etc/hostname", "a/../../b", "", "a//b", "a\0b"] {
        refused!(disk, disk.create_op(bad, 1, Preparation::Zero), Invalid);
        refused!(
            disk,
            Op::Open {
                path: path(bad),
                write: false
            },
            Invalid
        );
        refused!(disk, Op::Unlink { path: path(bad) }, Invalid);
        refused!(disk, Op::Map { path: path(bad) }, Invalid);
        refused!(disk, Op::MakeDir { path: path(bad) }, Invalid);
        refused!(disk, Op::RemoveDir { path: path(bad) }, Invalid);
        refused!(
            disk,
            Op::Protect {
                path: path(bad),
                read_only: true
            },
            Invalid
        );
        refused!(
            disk,
            Op::Rename {
                from: path(bad),
                to: path("b")
            },
            Invalid
        );
        refused!(
            disk,
            Op::Rename {
                from: path("b"),
                to: path(bad)
            },
            Invalid
        );
        if !bad.is_empty() {
            refused!(disk, Op::List { path: path(bad) }, Invalid);
            refused!(disk, Op::SyncDir { path: path(bad) }, Invalid);
        }
    }
}

pub(crate) fn rename_replaces(subject: &Subject) {
    let mut disk = subject.open();
    disk.done(Op::MakeDir { path: path("d") });
    let new = disk.create_and_open("new", 1);
    let old = disk.create_and_open("d/old", 2);
    let data = disk.blocks(1, 2);
    disk.write(new, 0, &data);
    disk.done(Op::Rename {
        from: path("new"),
        to: path("d/old"),
    });
    disk.sync_dir("");
    disk.sync_dir("d");
    assert_eq!(disk.names(""), ["d"]);
    assert_eq!(disk.names("d"), ["old"]);
    let (file, len) = disk.open("d/old");
    assert_eq!(len, disk.block());
    assert_eq!(disk.read(file, 0, 1), data);
    assert_eq!(disk.read(new, 0, 1), data, "the id goes with the file");
    assert_eq!(
        disk.read(old, 0, 2).len(),
        2 * disk.alignment(),
        "so does the replaced one's"
    );
}

pub(crate) fn directories_can_be_renamed(subject: &Subject) {
    let mut disk = subject.open();
    disk.done(Op::MakeDir { path: path("d") });
    disk.done(Op::MakeDir {
        path: path("quarantine"),
    });
    disk.create("d/a", 1);
    disk.done(Op::Rename {
        from: path("d"),
        to: path("quarantine/d"),
    });
    assert_eq!(disk.names("quarantine/d"), ["a"]);
    refused!(disk, Op::List { path: path("d") }, NotFound);
    refused!(
        disk,
        Op::Rename {
            from: path("quarantine"),
            to: path("quarantine/q")
        },
        Invalid
    );
}

pub(crate) fn lists_are_in_order(subject: &Subject) {
    let mut disk = subject.open();
    for name in ["b", "a10", "a9", "Z"] {
        disk.create(name, 1);
    }
    disk.done(Op::MakeDir { path: path("c") });
    disk.create("c/inner", 3);
    assert_eq!(disk.names(""), ["Z", "a10", "a9", "b", "c"]);
    let inner = &disk.list("c")[0];
    assert_eq!((inner.is_dir, inner.len), (false, 3 * disk.block()));
    let c = disk
        .list("")
        .into_iter()
        .find(|entry| entry.name == "c")
        .expect("listed");
    assert_eq!((c.name.as_str(), c.is_dir, c.len), ("c", true, 0));
}

pub(crate) fn directories_come_and_go(subject: &Subject) {
    let mut disk = subject.open();
    disk.done(Op::MakeDir { path: path("d") });
    disk.done(Op::MakeDir { path: path("d") });
    disk.done(Op::MakeDir { path: path("d/e") });
    disk.create("f", 1);
    refused!(disk, Op::MakeDir { path: path("f") }, Exists);
    refused!(disk, Op::RemoveDir { path: path("d") }, Exists);
    disk.done(Op::RemoveDir { path: path("d/e") });
    disk.done(Op::RemoveDir { path: path("d") });
    disk.sync_dir("");
    assert_eq!(disk.names(""), ["f"]);
}

pub(crate) fn a_protected_file_is_not_opened_for_writing(subject: &Subject) {
    let mut disk = subject.open();
    let writer = disk.create_and_open("a", 1);
    disk.done(Op::Protect {
        path: path("a"),
        read_only: true,
    });
    disk.write(writer, 0, &disk.blocks(1, 1));
    drop(disk);
    let mut disk = subject.open();
    refused!(
        disk,
        Op::Open {
            path: path("a"),
            write: true
        },
        ReadOnly
    );
    match disk.run(Op::Open {
        path: path("a"),
        write: false,
    }) {
        Ok(Output::Opened {
            read_only: true, ..
        }) => {}
        other => panic!("{other:?}"),
    }
    disk.done(Op::Protect {
        path: path("a"),
        read_only: false,
    });
    disk.open("a");
    disk.done(Op::Protect {
        path: path("a"),
        read_only: true,
    });
    disk.done(Op::Unlink { path: path("a") });
}

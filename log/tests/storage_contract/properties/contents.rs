//! What files hold: made, written, read, cut and mapped.

use highwater_log::storage::{Op, Output, PIECES_MAX, Preparation, READ_BYTES_MAX, StorageError};
use highwater_record::Buffer;

use super::path;
use crate::driver::Subject;

pub(crate) fn create_makes_the_whole_file(subject: &Subject) {
    let mut disk = subject.open();
    for (name, preparation) in [("z", Preparation::Zero), ("p", Preparation::Preallocate)] {
        let first = disk.blocks(1, 7);
        let len = 300 * disk.block();
        disk.done(Op::Create {
            path: path(name),
            len,
            preparation,
            first: first.clone(),
        });
        let (file, opened) = disk.open(name);
        assert_eq!(opened, len);
        let data = disk.read(file, 0, 300);
        let (head, rest) = data.split_at(first.len());
        assert_eq!(head, &first[..]);
        assert_eq!(rest.len() as u64, len - disk.block());
        assert!(rest.iter().all(|byte| *byte == 0), "the rest is zeros");
    }
}

pub(crate) fn create_refuses_bad_sizes(subject: &Subject) {
    let mut disk = subject.open();
    let create = |len, first| Op::Create {
        path: path("a"),
        len,
        preparation: Preparation::Zero,
        first,
    };
    refused!(disk, create(0, Buffer::default()), Invalid);
    refused!(disk, create(disk.block() + 1, Buffer::default()), Invalid);
    refused!(disk, create(disk.block(), disk.blocks(2, 1)), Invalid);
    refused!(
        disk,
        create(disk.block(), disk.blocks(1, 1).slice(1..)),
        Invalid
    );
    assert!(disk.names("").is_empty(), "nothing is left behind");
}

pub(crate) fn what_is_written_is_read_back(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 8);
    let (one, two) = (disk.blocks(3, 1), disk.blocks(2, 2));
    disk.write(file, 1, &one);
    disk.write(file, 5, &two);
    disk.write(file, 2, &two);
    let all = disk.read(file, 0, 8);
    let block = disk.alignment();
    assert!(all[..block].iter().all(|byte| *byte == 0));
    assert_eq!(all[block..2 * block], one[..block]);
    assert_eq!(all[2 * block..4 * block], two[..]);
    assert!(all[4 * block..5 * block].iter().all(|byte| *byte == 0));
    assert_eq!(all[5 * block..7 * block], two[..]);
    assert_eq!(disk.read(file, 6, 1)[..], two[block..]);
}

pub(crate) fn a_large_write_is_whole(subject: &Subject) {
    let mut disk = subject.open();
    let blocks = (9 << 20) / disk.alignment();
    let file = disk.create_and_open("a", blocks as u64);
    let data = disk.blocks(blocks, 3);
    disk.write(file, 0, &data);
    assert!(disk.read(file, 0, blocks)[..] == data[..]);
}

/// A storage may cut long stretches of memory by where they go in the file.
pub(crate) fn large_writes_are_whole_wherever_they_begin(subject: &Subject) {
    let mut disk = subject.open();
    let block = disk.alignment();
    let blocks = (3 << 20) / block;
    let data = disk.blocks(blocks, 3);
    for before in [1, 3, 15] {
        let file = disk.create_and_open(&format!("a-{before}"), (before + 2 * blocks + 1) as u64);
        disk.write(file, before as u64, &data);
        let (front, back) = (data.slice(..70 * block), data.slice(70 * block..));
        disk.done(Op::Gather {
            file,
            offset: ((before + blocks) * block) as u64,
            pieces: vec![back.clone(), front.clone()],
        });
        let zeros = vec![0; before * block];
        let written = [&zeros, &data[..], &back[..], &front[..], &zeros[..block]].concat();
        assert!(disk.read(file, 0, written.len() / block)[..] == written[..]);
    }
}

pub(crate) fn a_part_of_a_shared_buffer_can_be_written(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 4);
    let data = disk.blocks(4, 9);
    let block = disk.alignment();
    disk.write(file, 0, &data.slice(2 * block..4 * block));
    assert_eq!(disk.read(file, 0, 2)[..], data[2 * block..]);
}

pub(crate) fn a_read_ends_with_the_file(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 3);
    disk.write(file, 0, &disk.blocks(3, 4));
    assert_eq!(
        disk.read(file, 2, 8)[..],
        disk.blocks(3, 4)[2 * disk.alignment()..]
    );
    assert_eq!(disk.read(file, 3, 1).len(), 0);
    assert_eq!(disk.read(file, 100, 1).len(), 0);
}

pub(crate) fn a_file_cut_at_any_byte_reads_to_its_end(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 3);
    let data = disk.blocks(3, 4);
    disk.write(file, 0, &data);
    disk.done(Op::Close { file });
    let len = disk.block() + 777;
    (subject.resize)("a", len);
    let (file, opened) = disk.open("a");
    assert_eq!(opened, len);
    assert_eq!(disk.read(file, 0, 3)[..], data[..disk.alignment() + 777]);
    assert_eq!(
        disk.read(file, 1, 1)[..],
        data[disk.alignment()..disk.alignment() + 777]
    );
    assert_eq!(disk.read(file, 2, 1).len(), 0);
}

pub(crate) fn misaligned_is_refused(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 8);
    let block = disk.alignment();
    let two = disk.blocks(2, 1);
    let write = |offset, data: Buffer| Op::Write { file, offset, data };
    refused!(disk, write(1, two.clone()), Invalid);
    refused!(disk, write(0, two.slice(..block + 1)), Invalid);
    refused!(disk, write(0, two.slice(8..block + 8)), Invalid);
    refused!(disk, write(0, Buffer::default()), Invalid);
    let read = |offset, len| Op::Read { file, offset, len };
    refused!(disk, read(1, block), Invalid);
    refused!(disk, read(0, block - 1), Invalid);
    refused!(disk, read(0, 0), Invalid);
    refused!(disk, read(0, READ_BYTES_MAX + block), Invalid);
    refused!(disk, read(u64::MAX - disk.block() + 1, 2 * block), Invalid);
    refused!(disk, Op::Truncate { file, len: 1 }, Invalid);
    assert!(
        disk.read(file, 0, 8).iter().all(|byte| *byte == 0),
        "nothing was written"
    );
}

pub(crate) fn pieces_are_written_one_behind_the_other(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 8);
    let block = disk.alignment();
    let data = disk.blocks(5, 1);
    let gather = |offset, pieces| Op::Gather {
        file,
        offset,
        pieces,
    };
    let pieces = [0..1, 3..5, 1..3].map(|it| data.slice(it.start * block..it.end * block));
    disk.done(gather(disk.block(), pieces.to_vec()));
    let written: Vec<u8> = pieces.iter().flat_map(|it| it.to_vec()).collect();
    assert_eq!(disk.read(file, 1, 5)[..], written[..]);
    let [one, two, _] = &pieces;
    let misaligned = two.slice(8..block + 8);
    for pieces in [
        vec![one.clone(), misaligned],
        vec![one.slice(..block - 1), two.clone()],
        vec![Buffer::default()],
        vec![],
        vec![one.clone(); PIECES_MAX + 1],
    ] {
        refused!(disk, gather(0, pieces), Invalid);
    }
    refused!(disk, gather(1, vec![one.clone()]), Invalid);
    let beyond = vec![one.clone(), two.clone()];
    refused!(disk, gather(6 * disk.block(), beyond), Invalid);
    assert!(disk.read(file, 0, 1).iter().all(|byte| *byte == 0));
    assert!(disk.read(file, 6, 2).iter().all(|byte| *byte == 0));
}

pub(crate) fn a_write_stays_within_the_file(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 2);
    let two = disk.blocks(2, 1);
    refused!(
        disk,
        Op::Write {
            file,
            offset: disk.block(),
            data: two.clone()
        },
        Invalid
    );
    refused!(
        disk,
        Op::Write {
            file,
            offset: 2 * disk.block(),
            data: two.clone()
        },
        Invalid
    );
    let end = u64::MAX - disk.block() + 1;
    refused!(
        disk,
        Op::Write {
            file,
            offset: end,
            data: two
        },
        Invalid
    );
    assert_eq!(disk.open("a").1, 2 * disk.block());
}

pub(crate) fn sync_answers(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1);
    disk.done(Op::Sync { file });
    disk.write(file, 0, &disk.blocks(1, 1));
    disk.done(Op::Sync { file });
    disk.sync_dir("");
}

pub(crate) fn truncate_cuts(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 4);
    let data = disk.blocks(4, 1);
    disk.write(file, 0, &data);
    disk.done(Op::Truncate {
        file,
        len: 2 * disk.block(),
    });
    assert_eq!(disk.read(file, 0, 4)[..], data[..2 * disk.alignment()]);
    let offset = 2 * disk.block();
    refused!(
        disk,
        Op::Write {
            file,
            offset,
            data: disk.blocks(1, 1)
        },
        Invalid
    );
    disk.done(Op::Close { file });
    assert_eq!(disk.open("a").1, 2 * disk.block());
}

pub(crate) fn a_cut_is_seen_by_all_ids_of_the_file(subject: &Subject) {
    let mut disk = subject.open();
    let first = disk.create_and_open("a", 4);
    let (one, _) = disk.open("a");
    disk.done(Op::Close { file: first });
    let (two, _) = disk.open("a");
    disk.done(Op::Truncate {
        file: one,
        len: disk.block(),
    });
    let (offset, data) = (disk.block(), disk.blocks(1, 1));
    refused!(
        disk,
        Op::Write {
            file: two,
            offset,
            data
        },
        Invalid
    );
    disk.done(Op::Truncate { file: two, len: 0 });
}

pub(crate) fn what_was_not_written_can_be_zeroed(subject: &Subject) {
    let mut disk = subject.open();
    disk.done(disk.create_op("a", 4, Preparation::Preallocate));
    let (file, _) = disk.open("a");
    let data = disk.blocks(1, 3);
    disk.write(file, 0, &data);
    let block = disk.block();
    let zero = |offset, len| Op::Zero { file, offset, len };
    disk.done(zero(block, 2 * block));
    refused!(disk, zero(block, 0), Invalid);
    refused!(disk, zero(block + 1, block), Invalid);
    refused!(disk, zero(block, block - 1), Invalid);
    refused!(disk, zero(3 * block, 2 * block), Invalid);
    refused!(disk, zero(u64::MAX - block + 1, 2 * block), Invalid);
    disk.write(file, 2, &data);
    let (file, len) = disk.open("a");
    assert_eq!(len, 4 * block);
    let read = disk.read(file, 0, 4);
    let zeros = vec![0; disk.alignment()];
    let expected = [&data[..], &zeros, &data[..], &zeros].concat();
    assert_eq!(read[..], expected);
}

pub(crate) fn a_file_grows_while_it_is_written(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 2);
    let (block, data) = (disk.block(), disk.blocks(2, 7));
    let grow = |len| Op::Grow { file, len };
    for len in [0, block, 2 * block, 3 * block + 1] {
        refused!(disk, grow(len), Invalid);
    }
    disk.submit(Op::Write {
        file,
        offset: 0,
        data: data.clone(),
    });
    disk.submit(grow(5 * block));
    for answer in disk.collect().into_values() {
        assert!(answer.is_ok(), "{answer:?}");
    }
    disk.write(file, 3, &data);
    disk.done(Op::Close { file });
    let (file, len) = disk.open("a");
    assert_eq!(len, 5 * block);
    let zeros = vec![0; disk.alignment()];
    let expected = [&data[..], &zeros, &data[..]].concat();
    assert_eq!(disk.read(file, 0, 5)[..], expected);
}

pub(crate) fn a_file_can_be_made_longer(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 2);
    disk.write(file, 0, &disk.blocks(2, 7));
    disk.done(Op::Truncate {
        file,
        len: disk.block(),
    });
    disk.done(Op::Truncate {
        file,
        len: 3 * disk.block(),
    });
    let data = disk.blocks(1, 9);
    disk.write(file, 2, &data);
    let read = disk.read(file, 0, 3);
    let block = disk.alignment();
    assert_eq!(read[..block], disk.blocks(1, 7)[..]);
    assert!(read[block..2 * block].iter().all(|&byte| byte == 0));
    assert_eq!(read[2 * block..], data[..]);
}

pub(crate) fn a_mapping_shows_the_file_and_outlives_it(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 300);
    let data = disk.blocks(300, 5);
    disk.write(file, 0, &data);
    disk.done(Op::Close { file });
    let mapping = disk.map("a");
    let len = mapping.bytes().len();
    assert_eq!(len, data.len());
    for beside_writes in [false, true] {
        disk.populate(&mapping, 0..len, beside_writes);
    }
    assert_eq!(disk.populate(&mapping, 12_345..12_346, true), 0);
    assert_eq!(disk.populate(&mapping, len..len, true), 0);
    refused!(
        disk,
        Op::Populate {
            mapping: mapping.clone(),
            offset: 1,
            len,
            beside_writes: false,
        },
        Invalid
    );
    refused!(
        disk,
        Op::Populate {
            mapping: mapping.clone(),
            offset: usize::MAX,
            len: 2,
            beside_writes: true,
        },
        Invalid
    );
    assert!(mapping.bytes() == &data[..]);
    disk.done(Op::Unlink { path: path("a") });
    drop(disk);
    assert!(mapping.bytes() == &data[..], "also after its storage");
}

pub(crate) fn nothing_cannot_be_mapped(subject: &Subject) {
    let mut disk = subject.open();
    let file = disk.create_and_open("a", 1);
    disk.done(Op::Truncate { file, len: 0 });
    refused!(disk, Op::Map { path: path("a") }, Invalid);
}

pub(crate) fn space_is_told(subject: &Subject) {
    let mut disk = subject.open();
    match disk.run(Op::Space) {
        Ok(Output::Space { available, total }) => {
            assert!(
                0 < available && available <= total,
                "{available} of {total}"
            );
        }
        other => panic!("{other:?}"),
    }
}

//! A process's disk: batches go to it in their order, some at once, each on its way to be durable.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::path::Path;

use anyhow::{Context, Result, bail};
use highwater_log::storage::{
    Choice, DataDirectory, FileId, Op, Output, Preparation, RealStorage, Storage, Token,
};
use highwater_log::{FileSource, FreshFiles, Source, Want};
use highwater_record::{Buffer, BufferPool};

use super::{BLOCK_BYTES, Files, PipelineLoad, wire};
use crate::limits::disk::make;

/// Where its files are, in the folder of a process.
pub(super) const FOLDER: &str = "data";

/// The largest file, in bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The most that steady files take, in bytes. A disk of a shared machine takes some gigabytes much
/// faster than what follows; a log goes on, so this must be more than all of that.
const STEADY_BYTES_MAX: u64 = 4 << 30;

/// How much of a run's fresh files stays until its end, in bytes. A cluster's all do, and unlinking stalls
/// a disk that is told of freed blocks.
const LEFT_BYTES_MAX: u64 = 4 << 30;

/// The extension of such a file.
const LEFT: &str = "left";

/// Writes on their way at once: as many as six partitions have, or one for each if there are more.
const WRITES_MAX: usize = 6;

/// A file of one of so many partitions, in bytes.
pub(super) fn file_bytes(partitions: u16) -> u64 {
    let block = BLOCK_BYTES as u64;
    let share = STEADY_BYTES_MAX / u64::from(partitions.max(1));
    FILE_BYTES_MAX.min(share / block * block)
}

/// How a node readies the blocks of new files for such a load. All partitions come to their next
/// files at about the same time.
fn fresh(load: &PipelineLoad) -> Result<Preparation> {
    let size = file_bytes(load.partitions);
    let batch_bytes = u64::try_from(load.batch_bytes)?;
    let want = Want {
        size,
        least: size,
        most: size,
        write_bytes: Some(batch_bytes),
        making: usize::from(load.partitions) - 1,
    };
    match FreshFiles.source(&want) {
        Source::Fresh(preparation) => Ok(preparation),
        other => bail!("there is nothing to recycle, but a new file is {other:?}"),
    }
}

/// The file that will be written next.
#[derive(Debug)]
enum Next {
    /// Not asked for yet.
    None,
    Making,
    Opening,
    Ready(FileId),
}

/// What an operation is for.
#[derive(Debug)]
enum Under {
    Batch(u64),
    /// The next file of a partition.
    Making(usize),
    Opening(usize),
    Leaving,
}

/// Where a partition's batches go, one behind the other.
#[derive(Debug)]
struct Partition {
    /// All files that are kept, in the order in which they are written: of fresh ones that is one.
    made: Vec<FileId>,
    /// Which of them is written.
    current: usize,
    position: u64,
    next: Next,
    /// How many have been made.
    names: u64,
    /// The run of the last batch that was handed to the disk.
    run: u32,
    /// How many fresh files it has filled in that.
    filled: u64,
}

#[derive(Debug)]
pub(super) struct Disk {
    storage: RealStorage,
    files: Files,
    file_bytes: u64,
    /// How the blocks are readied of files that follow the first.
    preparation: Preparation,
    /// Batches go to one after the other.
    partitions: Vec<Partition>,
    under_way: BTreeMap<u64, Under>,
    next_token: u64,
    writes: usize,
    waiting: VecDeque<(u64, Buffer)>,
}

fn name(partition: usize, nth: u64) -> String {
    format!("file-{partition}-{nth}")
}

/// Removes what a run has left in a disk's folder.
pub(super) fn remove_left(folder: &Path) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == LEFT) {
            std::fs::remove_file(path)?;
        }
    }
    Ok(std::fs::File::open(folder)?.sync_all()?)
}

impl Disk {
    pub(super) fn open(folder: &Path, load: &PipelineLoad, pool: BufferPool) -> Result<Disk> {
        let directory = DataDirectory::create(folder)?;
        let (mut storage, _) = RealStorage::open(directory, pool, Choice::Auto)?;
        let readied = fresh(load)?;
        let (first, preparation) = match load.files {
            Files::Fresh => (readied, readied),
            // Where one file is enough for a run, nothing but this says that it was written before.
            Files::Steady => (Preparation::Zero, Preparation::Preallocate),
        };
        let file_bytes = file_bytes(load.partitions);
        let partitions = (0..usize::from(load.partitions)).map(|partition| {
            let first = make(&mut storage, &name(partition, 0), file_bytes, first)?;
            Ok(Partition {
                made: vec![first],
                current: 0,
                position: 0,
                next: Next::None,
                names: 1,
                run: 0,
                filled: 0,
            })
        });
        let partitions = partitions.collect::<Result<_>>()?;
        Ok(Disk {
            storage,
            files: load.files,
            file_bytes,
            preparation,
            partitions,
            under_way: BTreeMap::new(),
            next_token: 0,
            writes: 0,
            waiting: VecDeque::new(),
        })
    }

    /// Readable when [`poll`](Disk::poll) has something.
    pub(super) fn event_fd(&self) -> Result<OwnedFd> {
        Ok(self.storage.event_fd().try_clone_to_owned()?)
    }

    /// Takes a batch to be written behind those of its partition before it.
    pub(super) fn write(&mut self, number: u64, data: Buffer) {
        self.waiting.push_back((number, data));
        self.submit_waiting();
    }

    /// Which batches have become durable. Hands over what was taken since.
    pub(super) fn poll(&mut self, durable: &mut Vec<u64>) -> Result<()> {
        self.storage.flush();
        let mut done = Vec::new();
        self.storage.poll(&mut done);
        for completion in done {
            let under = self.under_way.remove(&completion.token.0);
            let under = under.context("an operation completes once")?;
            let output = completion.result?;
            self.complete(under, &output, durable)?;
        }
        self.submit_waiting();
        self.storage.flush();
        Ok(())
    }

    fn complete(&mut self, under: Under, output: &Output, durable: &mut Vec<u64>) -> Result<()> {
        match (under, output) {
            (Under::Batch(number), _) => {
                self.writes -= 1;
                durable.push(number);
            }
            (Under::Making(nth), _) => {
                let partition = &mut self.partitions[nth];
                partition.next = Next::Opening;
                let path = name(nth, partition.names);
                self.submit(Under::Opening(nth), Op::Open { path, write: true });
            }
            (Under::Opening(nth), Output::Opened { file, .. }) => {
                let partition = &mut self.partitions[nth];
                partition.next = Next::Ready(*file);
                partition.names += 1;
            }
            (Under::Opening(_), other) => bail!("opening answered {other:?}"),
            (Under::Leaving, _) => {}
        }
        Ok(())
    }

    fn submit(&mut self, under: Under, op: Op) {
        let token = self.next_token;
        self.next_token += 1;
        self.under_way.insert(token, under);
        self.storage.submit(Token(token), op);
    }

    fn submit_waiting(&mut self) {
        while self.writes < WRITES_MAX.max(self.partitions.len()) {
            let Some((number, data)) = self.waiting.front() else {
                return;
            };
            let bytes = u64::try_from(data.len()).expect("a batch is far below 2^64");
            let nth = wire::partition(*number, self.partitions.len());
            self.begin_run(nth, wire::run(*number));
            let has_room = self.partitions[nth].position + bytes <= self.file_bytes;
            if !has_room && !self.turn_over(nth) {
                return;
            }
            let (number, data) = self.waiting.pop_front().expect("it was just looked at");
            let partition = &mut self.partitions[nth];
            let (file, offset) = (partition.made[partition.current], partition.position);
            partition.position += bytes;
            let is_half_full = partition.position > self.file_bytes / 2;
            self.writes += 1;
            self.submit(Under::Batch(number), Op::Write { file, offset, data });
            if is_half_full && self.makes_files(nth) {
                self.make_next(nth);
            }
        }
    }

    /// Steady files are written from the first one on in each run, as those of a topic that was
    /// deleted are by the next.
    fn begin_run(&mut self, nth: usize, run: u32) {
        let partition = &mut self.partitions[nth];
        if run == partition.run {
            return;
        }
        partition.filled = 0;
        if self.files == Files::Steady {
            // The last one was not written to its end.
            if partition.run == wire::PREPARATION && partition.made.len() > 1 {
                partition.made.pop();
            }
            (partition.current, partition.position) = (0, 0);
        }
        partition.run = run;
    }

    /// Whether a partition goes on in new files, not in those that were written before.
    fn makes_files(&self, nth: usize) -> bool {
        let partition = &self.partitions[nth];
        let with_next = (partition.made.len() + 1) as u64 * self.file_bytes;
        let share = STEADY_BYTES_MAX / self.partitions.len() as u64;
        match self.files {
            Files::Fresh => true,
            Files::Steady => partition.run == wire::PREPARATION && with_next <= share,
        }
    }

    /// Goes on in the partition's next file; not yet, if that is not ready.
    fn turn_over(&mut self, nth: usize) -> bool {
        let makes_files = self.makes_files(nth);
        let partition = &mut self.partitions[nth];
        if !makes_files {
            partition.current = (partition.current + 1) % partition.made.len();
        } else if let Next::Ready(file) = partition.next {
            partition.next = Next::None;
            match self.files {
                Files::Fresh => {
                    let left = std::mem::replace(&mut partition.made[0], file);
                    self.leave(nth, left);
                }
                Files::Steady => {
                    partition.made.push(file);
                    partition.current += 1;
                }
            }
        } else {
            self.make_next(nth);
            return false;
        }
        self.partitions[nth].position = 0;
        true
    }

    /// Gives up the file before the last one. Its writes that are on their way keep it open until
    /// they are done.
    fn leave(&mut self, nth: usize, file: FileId) {
        self.submit(Under::Leaving, Op::Close { file });
        let path = name(nth, self.partitions[nth].names - 2);
        self.partitions[nth].filled += 1;
        let share = LEFT_BYTES_MAX / self.partitions.len() as u64;
        let op = match self.partitions[nth].filled * self.file_bytes <= share {
            true => Op::Rename {
                to: format!("{path}.{LEFT}"),
                from: path,
            },
            false => Op::Unlink { path },
        };
        self.submit(Under::Leaving, op);
    }

    fn make_next(&mut self, nth: usize) {
        let partition = &mut self.partitions[nth];
        if !matches!(partition.next, Next::None) {
            return;
        }
        partition.next = Next::Making;
        let create = Op::Create {
            path: name(nth, partition.names),
            len: self.file_bytes,
            preparation: self.preparation,
            first: Buffer::default(),
        };
        self.submit(Under::Making(nth), create);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use highwater_record::Budget;

    use super::*;

    fn disk_in(folder: &Path, files: Files, partitions: u16) -> Disk {
        let pool = BufferPool::new(Budget::new(64 << 20), 4096);
        let load = PipelineLoad {
            files,
            partitions,
            ..PipelineLoad::default()
        };
        Disk::open(&folder.join("data"), &load, pool).unwrap()
    }

    /// Writes a block of `byte`, and waits until it is durable.
    fn write(disk: &mut Disk, number: u64, byte: u8) {
        let block = disk.storage.alignment();
        disk.write(number, Buffer::aligned_copy(&vec![byte; block], block));
        let mut durable = Vec::new();
        disk.poll(&mut durable).unwrap();
        while durable.is_empty() {
            disk.storage.wait();
            disk.poll(&mut durable).unwrap();
        }
        assert_eq!(durable, [number]);
    }

    /// The first bytes of the first two blocks of a partition's first file.
    fn written(folder: &Path, disk: &Disk, partition: usize) -> [u8; 2] {
        let file = std::fs::File::open(folder.join("data").join(name(partition, 0))).unwrap();
        [0, disk.storage.alignment() as u64].map(|offset| {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).unwrap();
            byte[0]
        })
    }

    /// After a batch of ones and, in the next run, one of twos.
    fn written_in_two_runs(files: Files) -> [u8; 2] {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = disk_in(folder.path(), files, 1);
        write(&mut disk, wire::first_of(wire::PREPARATION), 1);
        write(&mut disk, wire::first_of(1), 2);
        written(folder.path(), &disk, 0)
    }

    #[test]
    fn a_run_goes_over_steady_files_again_and_on_in_fresh_ones() {
        assert_eq!(written_in_two_runs(Files::Steady), [2, 0]);
        assert_eq!(written_in_two_runs(Files::Fresh), [1, 2]);
    }

    #[test]
    fn fresh_files_stay_until_their_run_is_over() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = disk_in(folder.path(), Files::Fresh, 1);
        disk.file_bytes = disk.storage.alignment() as u64;
        for number in (wire::first_of(1)..).take(4) {
            write(&mut disk, number, 1);
        }
        while !disk.under_way.is_empty() {
            disk.storage.wait();
            disk.poll(&mut Vec::new()).unwrap();
        }
        let data = folder.path().join("data");
        let files = || std::fs::read_dir(&data).unwrap().count();
        let before = files();
        remove_left(&data).unwrap();
        assert_eq!(before - files(), 3);
    }

    #[test]
    fn blocks_are_readied_as_by_a_node() {
        let of = |batch_bytes, partitions| {
            let load = PipelineLoad {
                batch_bytes,
                partitions,
                ..PipelineLoad::default()
            };
            fresh(&load).unwrap()
        };
        assert_eq!(of(4 << 10, 1), Preparation::Zero);
        assert_eq!(of(1 << 20, 1), Preparation::Preallocate);
        assert_eq!(of(4 << 10, 1_000), Preparation::Preallocate);
    }

    #[test]
    fn each_partition_has_files_of_its_own() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = disk_in(folder.path(), Files::Fresh, 2);
        for (number, byte) in (wire::first_of(1)..).zip(1..=4) {
            write(&mut disk, number, byte);
        }
        let partitions = [0, 1].map(|nth| written(folder.path(), &disk, nth));
        assert_eq!(partitions, [[1, 3], [2, 4]]);
    }

    #[test]
    fn steady_files_take_no_more_room_for_many_partitions() {
        assert_eq!(file_bytes(1), FILE_BYTES_MAX);
        for partitions in [1, 16, 17, 1_000] {
            let bytes = file_bytes(partitions);
            assert!(bytes * u64::from(partitions) <= STEADY_BYTES_MAX);
            assert!(bytes.is_multiple_of(BLOCK_BYTES as u64) && bytes >= 4 << 20);
        }
    }
}

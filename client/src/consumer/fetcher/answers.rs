//! What a broker's answer means for each partition that was asked about.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol::{ErrorCode, FetchPartitionResponse, FetchResponse};
use highwater_record::{Offset, TopicPartition};
use tokio::time::Instant;

use super::{Answer, Asked, Fetcher, Place, current_mut};
use crate::cluster::Backoff;
use crate::consumer::buffer::Fetched;
use crate::consumer::{OutOfRange, StartAt};
use crate::error::{CallError, ConsumeError};

#[derive(Debug)]
enum ConsumeErrorKind {
    Code(ErrorCode),
    Call(CallError),
}

impl Fetcher {
    pub(super) fn located(&mut self, asked: &Asked, answer: Result<Offset, CallError>) {
        let Some(assigned) = current_mut(&mut self.partitions, asked) else {
            return;
        };
        assigned.asked = false;
        match answer {
            Ok(offset) => {
                let epoch = assigned.epoch;
                assigned.go_to(offset, epoch);
                assigned.backoff = Backoff::default();
            }
            Err(error) if error.is_retriable() => {
                tracing::debug!(partition = %asked.partition, %error, "no offset yet");
                self.rest(&asked.partition.clone());
            }
            Err(error) => assigned.error = Some(ConsumeError::Call(error)),
        }
    }

    pub(super) fn fetched(&mut self, broker: i32, mut asked: Vec<Asked>, answer: Answer) {
        let answer = match answer {
            Ok(answer) if answer.error.is_none() => Ok(answer),
            Ok(answer) => Err(ConsumeErrorKind::Code(answer.error)),
            Err(error) => Err(ConsumeErrorKind::Call(error)),
        };
        let mut session = self.sessions.remove(&broker).unwrap_or_default();
        session.answered(answer.as_ref().ok(), &mut asked, &mut self.partitions);
        let answer = answer.as_ref().map(by_partition);
        for asked in &asked {
            let Some(assigned) = current_mut(&mut self.partitions, asked) else {
                continue;
            };
            assigned.asked = false;
            let TopicPartition { topic, partition } = &asked.partition;
            match &answer {
                Ok(answer) => match answer.get(&(*partition, topic.as_str())) {
                    Some(found) => self.fetched_partition(asked, found),
                    None if session.is_incremental() => {
                        session.unchanged(asked, &mut self.partitions)
                    }
                    None => self.rest(&asked.partition),
                },
                // Nothing is wrong with the partition, and the next fetch needs no session.
                Err(ConsumeErrorKind::Code(
                    ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch,
                )) if session.is_incremental() => {}
                Err(kind) => self.failed(asked, kind),
            }
        }
        self.sessions.insert(broker, session);
    }

    fn fetched_partition(&mut self, asked: &Asked, found: &FetchPartitionResponse<Option<Bytes>>) {
        if !found.error.is_none() {
            return self.failed(asked, &ConsumeErrorKind::Code(found.error));
        }
        let bytes_max = self.options.partition_bytes_max;
        let Some(assigned) = current_mut(&mut self.partitions, asked) else {
            return;
        };
        assigned.backoff = Backoff::default();
        assigned.high_watermark = Offset::from_wire(found.high_watermark);
        assigned.answered_at = Some(Instant::now());
        if assigned.topic_id.is_none() {
            let metadata = self.cluster.metadata();
            assigned.topic_id = metadata.topic(&asked.partition.topic).map(|it| it.id);
        }
        let Some(bytes) = found.records.clone().filter(|bytes| !bytes.is_empty()) else {
            return;
        };
        match end_of_whole_batches(&bytes) {
            Some(end) => {
                assigned.place = Place::At(end.max(asked.offset));
                assigned.served_by = assigned.fetched_from;
                assigned.fetched.push_back(Fetched::new(bytes));
            }
            None => {
                assigned.error = Some(ConsumeError::BatchTooLarge {
                    partition: asked.partition.clone(),
                    offset: asked.offset,
                    bytes_max,
                });
            }
        }
    }

    fn failed(&mut self, asked: &Asked, kind: &ConsumeErrorKind) {
        tracing::debug!(partition = %asked.partition, error = ?kind, "nothing fetched");
        match kind {
            ConsumeErrorKind::Code(ErrorCode::OffsetOutOfRange) => self.out_of_range(asked),
            ConsumeErrorKind::Code(error) if error.is_retriable() => {
                self.doubted.insert(asked.partition.topic.clone());
                self.rest(&asked.partition);
            }
            ConsumeErrorKind::Code(error) => {
                let (partition, error) = (asked.partition.clone(), *error);
                self.set_error(asked, ConsumeError::Refused { partition, error });
            }
            ConsumeErrorKind::Call(error) if error.is_retriable() => {
                self.doubted.insert(asked.partition.topic.clone());
                self.rest(&asked.partition);
            }
            ConsumeErrorKind::Call(error) => {
                self.set_error(asked, ConsumeError::Call(error.clone()));
            }
        }
    }

    fn out_of_range(&mut self, asked: &Asked) {
        let start = match self.options.out_of_range {
            OutOfRange::Fail => {
                let (partition, offset) = (asked.partition.clone(), asked.offset);
                let error = ConsumeError::OffsetOutOfRange { partition, offset };
                return self.set_error(asked, error);
            }
            OutOfRange::Earliest => StartAt::Earliest,
            OutOfRange::Latest => StartAt::Latest,
        };
        let Some(assigned) = current_mut(&mut self.partitions, asked) else {
            return;
        };
        // What lies here was in range and is given out first.
        match start.timestamp() {
            Err(timestamp) if !assigned.has_something() => {
                assigned.place = Place::Unknown { timestamp };
            }
            _ => self.rest(&asked.partition),
        }
    }

    fn set_error(&mut self, asked: &Asked, error: ConsumeError) {
        if let Some(assigned) = current_mut(&mut self.partitions, asked) {
            assigned.error = Some(error);
        }
    }
}

/// The offset behind the last batch that is there whole; nothing if none is. Headers that make no
/// sense end the row: opening it will say what is wrong.
fn end_of_whole_batches(bytes: &[u8]) -> Option<Offset> {
    let mut end = None;
    let mut split = highwater_record::SplitBatches::new(bytes);
    for batch in &mut split {
        let header = batch.and_then(highwater_record::BatchHeader::read);
        match header {
            Ok(header) => end = Some(header.end_offset()),
            Err(_) => return end.or(Some(Offset::ZERO)),
        }
    }
    end
}

/// By number before topic, since numbers are compared faster.
fn by_partition(
    answer: &FetchResponse<Option<Bytes>>,
) -> BTreeMap<(u32, &str), &FetchPartitionResponse<Option<Bytes>>> {
    let all = answer.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.filter_map(|it| Some(((u32::try_from(it.index).ok()?, &*topic.name), it)))
    });
    all.collect()
}

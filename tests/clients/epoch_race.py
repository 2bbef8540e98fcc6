#!/usr/bin/env python3
"""Shows, on librdkafka's own mock brokers, that its consumer can give a record twice when a leader changes.

It asks where the epoch of its position ends (KIP-320). A fetch that was under way brings records of the
next epoch, new metadata replace the position that is being validated, and the right answer to the old
question is taken for a truncation. Prints the offsets that it is given: 0, 1, 1 with version 2.16.1.
"""

import ctypes
import glob
import time

import confluent_kafka
from confluent_kafka import Consumer, Producer, TopicPartition

FETCH, OFFSET_FOR_LEADER_EPOCH = 1, 23
LEADER, OTHER = 1, 2


class Mock:
    """Two brokers with a partition each, by the functions of rdkafka_mock.h in the library of the wheel."""

    def __init__(self):
        self.c = ctypes.CDLL(glob.glob(confluent_kafka.__path__[0] + ".libs/librdkafka*")[0])
        self.c.rd_kafka_new.restype = self.c.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
        self.c.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        owner = ctypes.c_void_p(self.c.rd_kafka_new(0, None, None, ctypes.c_size_t(0)))
        self.cluster = ctypes.c_void_p(self.c.rd_kafka_mock_cluster_new(owner, 2))
        self.bootstrap = self.c.rd_kafka_mock_cluster_bootstraps(self.cluster).decode()
        self.c.rd_kafka_mock_topic_create(self.cluster, b"t", 2, 2)
        # Whoever reads this one too has somebody to ask for metadata while the leader is slow.
        self.c.rd_kafka_mock_partition_set_leader(self.cluster, b"t", 1, OTHER)

    def begin_epoch(self) -> None:
        self.c.rd_kafka_mock_partition_set_leader(self.cluster, b"t", 0, LEADER)

    def delay_next(self, key: int, ms: int) -> None:
        self.c.rd_kafka_mock_broker_push_request_error_rtts(self.cluster, LEADER, key, ctypes.c_size_t(1), 0, ms)


def main() -> None:
    mock = Mock()
    producer = Producer({"bootstrap.servers": mock.bootstrap})
    for _ in range(2):
        mock.begin_epoch()
        producer.produce("t", b"x", partition=0)
        producer.flush()

    mock.delay_next(FETCH, 0)
    mock.delay_next(FETCH, 2_000)
    mock.delay_next(OFFSET_FOR_LEADER_EPOCH, 5_000)
    consumer = Consumer({"bootstrap.servers": mock.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                         "max.partition.fetch.bytes": 1, "fetch.wait.max.ms": 10,
                         "topic.metadata.refresh.interval.ms": 100, "metadata.max.age.ms": 90_000})
    consumer.assign([TopicPartition("t", number, 0) for number in range(2)])
    while (record := consumer.poll(10)) is not None:
        print(record.offset())
        if record.offset() == 0:
            # Until the second fetch is at the broker.
            time.sleep(0.3)
            mock.begin_epoch()


if __name__ == "__main__":
    main()

"""Usage: kafka_client.py SERVER TOPIC COMMAND [ARGUMENT]

A record is a line with tabs between its partition, key, value and headers. The topic has four partitions.

    write [CODEC]   writes the records on standard input, compressed with lz4 by default; %FF in a header stands for that byte
    read COUNT      waits for so many different values, and prints all records, those of each partition in order
    await COUNT     prints an empty line, and ends when the topic has so many records
    oldest          prints the offset of the oldest record that the first partition still has
    offsets GROUP   prints the number of partitions for which a group has an offset, and the sum of those offsets
"""

import sys
import time
from urllib.parse import unquote_to_bytes

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

WAIT_SECS = 180
server, topic, command, *arguments = sys.argv[1:]
partitions = [TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(4)]
settings = {"bootstrap.servers": server, "log_level": 0}


def consumer_in(group: str) -> Consumer:
    return Consumer({**settings, "group.id": group, "enable.auto.commit": False, "fetch.queue.backoff.ms": 10})


def length(consumer: Consumer) -> int:
    return sum(consumer.get_watermark_offsets(partition, WAIT_SECS)[1] for partition in partitions)


def write(codec: str = "lz4") -> None:
    # The mock keeps only 5 MB of each partition.
    own = {"enable.idempotence": True, "compression.type": codec, "queue.buffering.max.messages": 1_000_000}
    errors = []
    producer = Producer({**settings, **own, "delivery.report.only.error": True})
    for line in sys.stdin:
        partition, key, value, headers = line.removesuffix("\n").split("\t")
        texts = [header.split("=") for header in headers.split(" ") if header]
        pairs = [(name, unquote_to_bytes(text)) for name, text in texts]
        producer.produce(topic, value, key, int(partition), lambda error, _: errors.append(error), headers=pairs)
    assert producer.flush(WAIT_SECS) == 0 and not errors, errors[:1]


def read(count: str) -> None:
    consumer = consumer_in("reader")
    consumer.assign(partitions)
    values, records, deadline = set(), 0, time.monotonic() + WAIT_SECS
    while len(values) < int(count) or records < length(consumer):
        assert time.monotonic() < deadline, f"only {len(values)} of {count} values are in Kafka"
        for record in consumer.consume(10_000, 0.2):
            assert not record.error(), record.error()
            values.add(record.value())
            records, deadline = records + 1, time.monotonic() + WAIT_SECS
            headers = " ".join(f"{name}={(value or b'').decode()}" for name, value in record.headers() or [])
            print(record.partition(), (record.key() or b"").decode(), record.value().decode(), headers, sep="\t")


def wait(count: str) -> None:
    consumer, deadline = consumer_in("reader"), time.monotonic() + WAIT_SECS
    length(consumer)
    print(flush=True)
    while length(consumer) < int(count):
        assert time.monotonic() < deadline, f"only {length(consumer)} of {count} records are in Kafka"
        time.sleep(0.02)


def oldest() -> None:
    print(consumer_in("reader").get_watermark_offsets(partitions[0], WAIT_SECS)[0])


def offsets(group: str) -> None:
    committed = [one.offset for one in consumer_in(group).committed(partitions, WAIT_SECS) if one.offset >= 0]
    print(len(committed), sum(committed))


{"write": write, "read": read, "await": wait, "oldest": oldest, "offsets": offsets}[command](*arguments)

"""Usage: kafka_follower.py SERVER TOPIC OFFSET...

Reads each partition from its offset, until standard input closes. Prints an empty line first, and then a line for each
record, with tabs between its partition, its offset, its value and each of its headers as NAME=VALUE.
"""

import sys
import threading

from confluent_kafka import Consumer, TopicPartition

server, topic, *offsets = sys.argv[1:]
consumer = Consumer(
    {
        "bootstrap.servers": server,
        "log_level": 0,
        "group.id": "follower",
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "fetch.wait.max.ms": 100,
        "reconnect.backoff.max.ms": 500,
    }
)
consumer.assign([TopicPartition(topic, partition, int(offset)) for partition, offset in enumerate(offsets)])
input_reader = threading.Thread(target=sys.stdin.read, daemon=True)
input_reader.start()
print(flush=True)
while input_reader.is_alive():
    record = consumer.poll(0.2)
    # The library recovers from the errors of an outage by itself.
    if record is not None and not record.error():
        headers = [f"{name}={(value or b'').decode()}" for name, value in record.headers() or []]
        print(record.partition(), record.offset(), record.value().decode(), *headers, sep="\t", flush=True)

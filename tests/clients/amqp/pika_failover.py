"""Publishes and consumes numbered messages with pika, and reconnects when its node fails.

It prints a line once messages flow, and goes on until it has lost a connection and then received every confirmed message.
"""

import sys
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPError

QUEUE = "numbers"
PERSISTENT = pika.BasicProperties(delivery_mode=2)
# The consumer stays this far behind, so that the queue holds confirmed messages when the node fails.
BACKLOG = 20
DEADLINE_SECS = 90


class Backend:
    def __init__(self) -> None:
        self.confirmed = 0
        self.received: set[int] = set()

    def publish(self, channel: BlockingChannel) -> None:
        channel.basic_publish("", QUEUE, str(self.confirmed).encode(), PERSISTENT, mandatory=True)
        self.confirmed += 1

    def serve(self, channel: BlockingChannel, is_last: bool) -> None:
        channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        channel.confirm_delivery()
        channel.basic_qos(prefetch_count=5)
        for _ in range(BACKLOG):
            self.publish(channel)
        for method, _, body in channel.consume(QUEUE, inactivity_timeout=DEADLINE_SECS):
            assert method and method.delivery_tag and body, f"received {len(self.received)} of {self.confirmed}"
            self.received.add(int(body))
            channel.basic_ack(method.delivery_tag)
            if not is_last:
                self.publish(channel)
                if len(self.received) == BACKLOG:
                    print("flowing", flush=True)
            elif self.received.issuperset(range(self.confirmed)):
                return


def main(url: str) -> None:
    backend = Backend()
    deadline = time.monotonic() + DEADLINE_SECS
    while True:
        try:
            with pika.BlockingConnection(pika.URLParameters(url)) as connection:
                backend.serve(connection.channel(), is_last=len(backend.received) >= BACKLOG)
            print("complete", flush=True)
            return
        except AMQPError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


if __name__ == "__main__":
    main(sys.argv[1])

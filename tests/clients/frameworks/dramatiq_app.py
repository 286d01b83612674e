"""A Dramatiq worker with an actor that succeeds at its second attempt, and one whose message is dead-lettered."""

import sys
import threading
import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

broker = RabbitmqBroker(url=sys.argv[1])
dramatiq.set_broker(broker)
attempts: list[str] = []
succeeded = threading.Event()


@dramatiq.actor
def flaky(word: str) -> None:
    attempts.append(word)
    if len(attempts) == 1:
        raise RuntimeError("the first attempt fails on purpose")
    succeeded.set()


@dramatiq.actor(max_retries=0)
def hopeless() -> None:
    raise RuntimeError("every attempt fails on purpose")


def main() -> None:
    worker = dramatiq.Worker(broker)
    worker.start()
    try:
        flaky.send("again")
        hopeless.send()
        succeeded.wait()
        assert attempts == ["again", "again"]
        # The counts are those of the queue, its delay queue and its dead-letter queue.
        while broker.get_queue_message_counts("default") != (0, 0, 1):
            time.sleep(0.1)
    finally:
        worker.stop()
        broker.close()


main()

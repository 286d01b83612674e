"""A FastStream application that sends itself an event and a request."""

import asyncio
import sys

from faststream import FastStream
from faststream.rabbit import RabbitBroker

broker = RabbitBroker(sys.argv[1])
app = FastStream(broker)
invoices: asyncio.Queue[str] = asyncio.Queue()


@broker.subscriber("orders")
@broker.publisher("invoices")
async def bill(order: str) -> str:
    return f"invoice for {order}"


@broker.subscriber("invoices")
async def collect(invoice: str) -> None:
    await invoices.put(invoice)


@broker.subscriber("sums")
async def add(numbers: list[int]) -> int:
    return sum(numbers)


async def main() -> None:
    await app.start()
    try:
        await broker.publish("tea", "orders")
        assert await invoices.get() == "invoice for tea"
        response = await broker.request([1, 2, 3], "sums")
        assert await response.decode() == 6
    finally:
        await app.stop()


asyncio.run(main())

"""Sends one message to two users with pika, whose header is a list."""

import os

import pika

credentials = pika.PlainCredentials(os.environ["BACKEND"], os.environ["BACKEND_PASSWORD"])
parameters = pika.ConnectionParameters("127.0.0.1", int(os.environ["AMQP_PORT"]), credentials=credentials)
properties = pika.BasicProperties(delivery_mode=2, headers={"x-userids": ["ann", "bob"], "id": "7"})

with pika.BlockingConnection(parameters) as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    channel.basic_publish("amq.topic", "chat.{userid}.inbox", b"hello, room", properties, mandatory=True)

"""A paho worker. It forwards each JSON message to bob, prints it, and acknowledges it last. Broken JSON ends it."""

import itertools
import json
import os
import threading

from paho.mqtt.client import Client, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

HANG_AT = int(os.environ.get("HANG_AT", "0"))
counter = itertools.count(1)


def connect():
    client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5)
    client.username_pw_set(os.environ["MQTT_USER"], os.environ["MQTT_PASSWORD"])
    client.connect("127.0.0.1", int(os.environ["MQTT_PORT"]))
    return client


def forward(_client, _userdata, message):
    sender, number = json.loads(message.payload)
    properties = Properties(PacketTypes.PUBLISH)
    properties.UserProperty = ("x-idempotency-key", f"{sender}/{number}")
    writer.publish("chat/bob/inbox", message.payload, qos=2, properties=properties).wait_for_publish()
    print(message.payload.decode(), flush=True)
    if next(counter) == HANG_AT:
        threading.Event().wait()


def print_grant(_client, _userdata, _packet_id, codes, _properties):
    print(f"granted {codes[0].value}", flush=True)


# The reader gets no confirmation while its handler runs.
writer = connect()
writer.loop_start()
reader = connect()
reader.on_connect = lambda *_: reader.subscribe("$share/workers/chatsync", int(os.environ["QOS"]))
reader.on_subscribe = print_grant
reader.on_message = forward
try:
    reader.loop_forever()
except json.JSONDecodeError:
    print("crashed", flush=True)

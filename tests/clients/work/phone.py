"""The phone of bob, with paho, MQTT 3.1.1 and a persistent session. It prints the topic and payload of each message."""

import os

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion


def subscribe_if_new(client, _userdata, flags, _code, _properties):
    if not flags.session_present:
        client.subscribe([("chat/bob/inbox", 2), ("$session/epoch", 0)])


def print_message(_client, _userdata, message):
    print(message.topic, message.payload.decode(), flush=True)


phone = Client(CallbackAPIVersion.VERSION2, client_id="phone", clean_session=False)
phone.username_pw_set(os.environ["MQTT_USER"], os.environ["MQTT_PASSWORD"])
phone.on_connect = subscribe_if_new
phone.on_message = print_message
phone.connect("127.0.0.1", int(os.environ["MQTT_PORT"]))
phone.loop_forever()

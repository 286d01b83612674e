"""Sends one message to two users with paho-mqtt, which repeats the User Property."""

import os

from paho.mqtt.client import Client, MQTTv5
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

properties = Properties(PacketTypes.PUBLISH)
properties.UserProperty = [("x-userids", "ann"), ("id", "7"), ("x-userids", "bob")]

client = Client(CallbackAPIVersion.VERSION2, protocol=MQTTv5)
client.username_pw_set(os.environ["BACKEND"], os.environ["BACKEND_PASSWORD"])
client.connect("127.0.0.1", int(os.environ["MQTT_PORT"]))
client.loop_start()
client.publish("chat/{userid}/inbox", "hello, room", qos=1, properties=properties).wait_for_publish(15)
client.disconnect()

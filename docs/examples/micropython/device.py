"""A MicroPython device that sends readings, reports its state, and handles its config and commands."""

import json
import random
import ssl
import time

import network
import ntptime
from umqtt.simple import MQTTClient, MQTTException

WIFI_NAME = "network name"
WIFI_PASSWORD = "network password"
HOST = "mqtt.example.com"
PORT = 8883
DEVICE_ID = "pump-1"
DEVICE_PASSWORD = "device password"

KEEP_ALIVE_S = 60
COMMANDS = b"$me/device/commands"
CONFIG = b"$me/device/config"

state = {"interval": 5, "running": False}
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.verify_mode = ssl.CERT_REQUIRED
tls.load_verify_locations(cafile="ca.der")
client = MQTTClient(DEVICE_ID, HOST, PORT, DEVICE_ID, DEVICE_PASSWORD, KEEP_ALIVE_S, ssl=tls)


def report_state() -> None:
    client.publish(b"$me/device/state", json.dumps(state))


def apply_config(payload: bytes) -> None:
    try:
        interval = json.loads(payload)["interval"]
        if 1 <= interval <= 3600:
            state["interval"] = interval
    except (ValueError, KeyError, TypeError):
        print("the config has no valid interval")


def run_command(topic: bytes, action: bytes) -> None:
    # A command can arrive twice, so it must be safe to repeat.
    if action in (b"start", b"stop"):
        state["running"] = action == b"start"
        suffix, reply = b"", b"done"
    else:
        suffix, reply = b"/failed", b"unknown command"
    # If the sender expects a reply, the topic ends with the command's ID.
    if topic != COMMANDS:
        client.publish(b"$me/device/events/replies/" + topic.split(b"/")[-1] + suffix, reply)


def on_message(topic: bytes, payload: bytes) -> None:
    # Publish only with QoS 0 here. umqtt hangs if a callback waits for a PUBACK while more messages arrive.
    if topic == CONFIG:
        apply_config(payload)
    else:
        run_command(topic, payload)
    report_state()


def join_network() -> None:
    wifi = network.WLAN(network.STA_IF)
    wifi.active(True)
    if not wifi.isconnected():
        wifi.disconnect()
        wifi.connect(WIFI_NAME, WIFI_PASSWORD)
    deadline = time.time() + 30
    while not wifi.isconnected():
        if time.time() > deadline:
            raise OSError("no Wi-Fi")
        time.sleep(0.5)
    # The certificate check needs the date.
    if time.gmtime()[0] < 2025:
        ntptime.settime()


def serve() -> None:
    # Subscribing delivers the current config and all queued commands.
    client.subscribe(CONFIG, 1)
    client.subscribe(COMMANDS + b"/#", 1)
    report_state()
    last_reading = last_ping = time.time()
    while True:
        client.check_msg()
        now = time.time()
        if now - last_reading >= state["interval"]:
            last_reading = now
            client.publish(b"$me/device/events", json.dumps({"temperature": 21.5}))  # Read your sensor here.
        if now - last_ping >= KEEP_ALIVE_S // 2:
            last_ping = now
            client.ping()
        time.sleep(0.05)


client.set_callback(on_message)
retry_delay_s = 1
while True:
    try:
        join_network()
        client.connect(timeout=60)
        retry_delay_s = 1
        serve()
    # A rejected certificate raises ValueError, and a connection that ends inside a packet raises IndexError.
    except (OSError, MQTTException, ValueError, IndexError) as error:
        print("disconnected:", repr(error))
    if client.sock:
        client.sock.close()
        client.sock = None
    # Back off with jitter, so that a fleet does not retry all at once.
    time.sleep(retry_delay_s + random.random())
    retry_delay_s = min(2 * retry_delay_s, 60)

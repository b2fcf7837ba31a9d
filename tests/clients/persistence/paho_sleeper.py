"""Paho sleeps and gets what it has missed, with QoS 1 and 2."""

from paho_session import Client

writer, sleeper = Client("writer"), Client("sleeper")
assert not sleeper.session_present
sleeper.subscribe("plant/+")
sleeper.leave()
for number in range(20):
    writer.publish(str(number))

sleeper = Client("sleeper")
assert sleeper.session_present
for number in range(20):
    sleeper.expect(str(number), acknowledge=number != 7)
sleeper.leave()

sleeper = Client("sleeper")
writer.publish("live")
sleeper.expect("7", again=True)
sleeper.expect("live")
sleeper.subscribe("plant/+", qos=2)
sleeper.leave()

# Paho hands over a message of QoS 2 when its PUBREL has come.
for number in range(20):
    writer.publish(str(number), qos=2)
sleeper = Client("sleeper")
for number in range(20):
    sleeper.expect(str(number))
sleeper.leave()
writer.leave()

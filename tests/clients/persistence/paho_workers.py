"""Two workers with Paho share a subscription: one gets what the other has left, and what came while both were away."""

from paho_session import PATIENCE_S, Client

GROUP = "$share/workers/plant/+"

writer, first, second = Client("writer"), Client("first"), Client("second")
second.subscribe(GROUP)
second.leave()
first.subscribe(GROUP)
for text in ["done", "left open"]:
    writer.publish(text)
first.expect("done")
first.expect("left open", acknowledge=False)
first.leave()
writer.publish("all away")

second = Client("second")
texts = {second.messages.get(timeout=PATIENCE_S).payload.decode() for _ in range(2)}
assert texts == {"left open", "all away"}, texts
second.leave()
writer.leave()
